/** `quorate verify`: starts, inspects and cancels consistency checks. */

import type { Argv } from 'yargs';
import type { QuorateClient, VerifyRunsView, VerifyView } from '../../../client/index.ts';
import { type GlobalOptions, localOptions, valueOption, WATCH_OPTION } from '../../args/options.ts';
import { parseDuration, parseInteger, parseNameLists } from '../../args/values.ts';
import { CliError, withHints } from '../../common/errors.ts';
import { type Colors, info, print, printAndFail, warn } from '../../common/output.ts';
import { renderTable } from '../../render/table.ts';
import { renderVerification, verifyFailure, verifyHeadline } from '../../render/verification.ts';
import { withClient } from '../with-client.ts';
import { waitUntilRebuilt } from './rebuild-progress.ts';
import { watchVerification } from './verify-watch.ts';

const MAX_MIB_PER_S = 1_024;

const HINTS = {
  conflict: "see 'quorate verify list' and 'quorate reshard status'",
  outcome_unknown: "check 'quorate verify list' before retrying",
};

const RUN_COLUMNS = ['VERIFICATION', 'STATE', 'RESULT', 'STARTED'];

const renderRuns = (colors: Colors, { runs }: VerifyRunsView): Promise<string> =>
  renderTable(
    colors,
    RUN_COLUMNS,
    runs.map(({ id, state, result, started }) => [id, state, result ?? '-', started]),
  );

/** Returns an error if a finished verification found differences or was incomplete. */
function failureOf(view: VerifyView): CliError | null {
  const message = view.state === 'running' ? null : verifyFailure(view);
  return message === null ? null : new CliError(message);
}

async function latestId(client: QuorateClient): Promise<string> {
  const { runs, silent } = await client.admin.verifications();
  if (silent.length > 0) warn(`no response from ${silent.join(', ')}; a newer verification may exist`);
  const [newest] = runs;
  if (newest === undefined) throw new CliError("no verification found; start one with 'quorate verify'");
  return newest.id;
}

/** Returns false if the verification started no repair. */
async function waitForRepairs(client: QuorateClient, { id, shards }: VerifyView): Promise<boolean> {
  for (const { id: shard, repair } of shards) {
    if (repair?.state === 'failed') warn(`${shard} was not repaired: ${repair.reason}`);
    if (repair?.state !== 'started') continue;
    info(`rebuilding ${shard} on ${repair.node}; see 'quorate verify status ${id}' for the differences`);
    await waitUntilRebuilt(client, repair.node, repair.epoch);
  }
  return shards.some(({ repair }) => repair?.state === 'started');
}

const status = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'status [id]',
    'Show a verification (exit code 1 if it finished and is not clean)',
    (command) => command.positional('id', { type: 'string', describe: 'Verification ID (default: the latest)' }),
    async (args) => {
      const view = await withClient(args, async (client) => {
        const id = args.id ?? (await latestId(client));
        const found = await client.admin.verification(id);
        if (found === null) throw new CliError(`verification ${id} not found; its coordinator node may have restarted`);
        return found;
      });
      await printAndFail(failureOf(view), () => print(args.output, view, (colors) => renderVerification(colors, view)));
    },
  );

const list = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'list',
    "List recent verifications (see 'quorate status' for scheduled ones)",
    (command) => command,
    async (args) => {
      const view = await withClient(args, (client) => client.admin.verifications());
      if (view.silent.length > 0) warn(`no response from ${view.silent.join(', ')}`);
      await print(args.output, view, (colors) => renderRuns(colors, view));
    },
  );

const cancel = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'cancel <id>',
    'Cancel a verification',
    (command) => command.positional('id', { type: 'string', demandOption: true, describe: 'Verification ID' }),
    async (args) => {
      const view = await withClient(args, (client) => client.admin.cancelVerification(args.id));
      await print(args.output, view, (colors) => verifyHeadline(colors, view));
    },
  );

const OPTIONS = localOptions({
  shard: valueOption('Shards to scan, e.g. s1,s2 (repeatable; default: all)'),
  plan: valueOption('Check the receipts of this plan'),
  'mib-per-s': valueOption('Read rate limit per node in MiB/s (default: 8)'),
  'give-up-after': valueOption('Time limit for scanning a replica (default: 6h)'),
  repair: { type: 'boolean', describe: 'Rebuild replicas that differ from a majority, then verify again' },
  watch: WATCH_OPTION,
});

export const verifyCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'verify',
    'Check that the replicas of each shard hold the same data',
    (command) => {
      const parent = command
        .options(OPTIONS)
        .example('$0 verify --watch', 'Compare every record of every shard')
        .example('$0 verify --plan p5 --watch', 'Check the result of plan p5');
      for (const add of [status, list, cancel]) add(parent);
      return parent;
    },
    async (args) => {
      const { shard: shards } = parseNameLists({ shard: args.shard });
      const mibPerS =
        args.mibPerS === undefined ? undefined : parseInteger('--mib-per-s', args.mibPerS, 1, MAX_MIB_PER_S);
      const giveUpMs = args.giveUpAfter === undefined ? undefined : parseDuration('--give-up-after', args.giveUpAfter);
      const options = { shards, plan: args.plan, mibPerS, giveUpMs };
      const watch = args.watch || args.repair;
      const view = await withClient(args, async (client) => {
        const started = await withHints(HINTS, () => client.admin.verify({ ...options, repair: args.repair }));
        if (!watch) return started;
        info(`verification ${started.id} started; it continues if you stop watching`);
        const finished = await watchVerification(client, started);
        if (!(await waitForRepairs(client, finished))) return finished;
        return watchVerification(client, await withHints(HINTS, () => client.admin.verify(options)));
      });
      await printAndFail(failureOf(view), () =>
        print(args.output, view, (colors) =>
          watch
            ? renderVerification(colors, view)
            : `${verifyHeadline(colors, view)}; see 'quorate verify status ${view.id}' for progress`,
        ),
      );
    },
  );
