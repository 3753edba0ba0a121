import type { Argv } from 'yargs';
import type { QuorateClient, VerifyRunsView, VerifyView } from '../../../client/index.js';
import { type GlobalOptions, localOptions, valueOption, WATCH_OPTION } from '../../args/options.js';
import { parseDuration, parseInteger, parseNameLists } from '../../args/values.js';
import { CliError, withHints } from '../../common/errors.js';
import { type Colors, info, print, printAndFail, warn } from '../../common/output.js';
import { renderTable } from '../../render/table.js';
import { renderVerification, verifyFailure, verifyHeadline } from '../../render/verification.js';
import { withClient } from '../with-client.js';
import { watchVerification } from './verify-watch.js';

const MIB_PER_S_MAX = 1_024;

const HINTS = {
  conflict: "'quorate verify list' shows verifications, 'quorate reshard status' the plan",
  outcome_unknown: "'quorate verify list' shows whether it has begun",
};

const RUN_COLUMNS = ['VERIFICATION', 'STATE', 'RESULT', 'STARTED'].map((title) => ({ title }));

const renderRuns = (colors: Colors, { runs }: VerifyRunsView): Promise<string> =>
  renderTable(
    colors,
    RUN_COLUMNS,
    runs.map(({ id, state, result, started }) => [id, state, result ?? '-', started]),
  );

/** Exit code 1 where something differs, or could not be compared. */
function failureOf(view: VerifyView): CliError | null {
  const message = view.state === 'running' ? null : verifyFailure(view);
  return message === null ? null : new CliError(message);
}

async function latestId(client: QuorateClient): Promise<string> {
  const { runs, silent } = await client.verifications();
  if (silent.length > 0) warn(`${silent.join(', ')} did not say which verifications they know`);
  const [newest] = runs;
  if (newest === undefined) throw new CliError("no node remembers a verification; 'quorate verify' begins one");
  return newest.id;
}

const status = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'status [id]',
    'the latest verification, or the one named; exit code 1 if it found differences',
    (command) => command.positional('id', { type: 'string', describe: 'id of the verification' }),
    async (args) => {
      const view = await withClient(args, async (client) => {
        const id = args.id ?? (await latestId(client));
        const found = await client.verification(id);
        if (found === null)
          throw new CliError(`no node knows verification ${id}: the one that carried it on may have started again`);
        return found;
      });
      await printAndFail(failureOf(view), () => print(args.output, view, (colors) => renderVerification(colors, view)));
    },
  );

const list = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'list',
    'the verifications that nodes remember',
    (command) => command,
    async (args) => {
      const view = await withClient(args, (client) => client.verifications());
      if (view.silent.length > 0) warn(`${view.silent.join(', ')} did not answer`);
      await print(args.output, view, (colors) => renderRuns(colors, view));
    },
  );

const cancel = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'cancel <id>',
    'end a verification',
    (command) => command.positional('id', { type: 'string', demandOption: true, describe: 'id of the verification' }),
    async (args) => {
      const view = await withClient(args, (client) => client.cancelVerification(args.id));
      await print(args.output, view, (colors) => verifyHeadline(colors, view));
    },
  );

const OPTIONS = localOptions({
  shard: valueOption('these only, like s1,s2; may be repeated (default: all)'),
  plan: valueOption('its receipts too, and that they still hold'),
  'mib-per-s': valueOption('what each node reads at most (default: 8)'),
  'give-up-after': valueOption('how long a node may take (default: 6h)'),
  watch: WATCH_OPTION,
});

export const verifyCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'verify',
    'compare the replicas of shards, record by record, and the receipts of a plan',
    (command) => {
      const parent = command
        .options(OPTIONS)
        .example('$0 verify --watch', 'read and compare everything')
        .example('$0 verify --plan p5 --watch', 'what plan p5 has proved, and that it still holds');
      for (const add of [status, list, cancel]) add(parent);
      return parent;
    },
    async (args) => {
      const { shard: shards } = parseNameLists({ shard: args.shard });
      const mibPerS =
        args.mibPerS === undefined ? undefined : parseInteger('--mib-per-s', args.mibPerS, 1, MIB_PER_S_MAX);
      const giveUpMs = args.giveUpAfter === undefined ? undefined : parseDuration('--give-up-after', args.giveUpAfter);
      const options = {
        ...(shards === undefined ? {} : { shards }),
        ...(args.plan === undefined ? {} : { plan: args.plan }),
        ...(mibPerS === undefined ? {} : { mibPerS }),
        ...(giveUpMs === undefined ? {} : { giveUpMs }),
      };
      const view = await withClient(args, async (client) => {
        const started = await withHints(HINTS, () => client.verify(options));
        if (!args.watch) return started;
        info(`verification ${started.id} has begun; it goes on if you stop watching`);
        return watchVerification(client, started);
      });
      await printAndFail(failureOf(view), () =>
        print(args.output, view, (colors) =>
          args.watch
            ? renderVerification(colors, view)
            : `${verifyHeadline(colors, view)}; 'quorate verify status ${view.id}' shows how far it is`,
        ),
      );
    },
  );
