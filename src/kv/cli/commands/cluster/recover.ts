/** `quorate recover`: previews the recovery from a lost majority, and performs it once confirmed. */
import type { Argv } from 'yargs';
import type { QuorateClient, RecoveryView } from '../../../client/index.js';
import { booleanOption, type GlobalOptions, valueOption } from '../../args/options.js';
import { CliError, UsageError, withHints } from '../../common/errors.js';
import { print } from '../../common/output.js';
import { renderRecovery } from '../../render/recovery.js';
import { withClient } from '../with-client.js';

/** The longest that a node accepts. */
const TIMEOUT_MS = 60_000;

const HINTS = {
  conflict: "see 'quorate recover --help'",
  upgrade_required: 'set --endpoints to a node that has its data',
  outcome_unknown: 'it is safe to start again with a new preview',
};

interface RecoverArgs extends GlobalOptions {
  readonly lost: string | undefined;
  readonly confirm: string | undefined;
  readonly dryRun: boolean;
}

async function askFor(code: string): Promise<void> {
  if (!process.stdin.isTTY) throw new CliError(`nothing changed; to proceed, add --confirm ${code}`);
  const { createInterface } = await import('node:readline');
  process.stderr.write('Type the confirmation code to proceed: ');
  const lines = createInterface({ input: process.stdin });
  const { value = '' } = await lines[Symbol.asyncIterator]().next();
  lines.close();
  if (value.trim() !== code) throw new CliError('not confirmed; nothing changed');
}

async function run(client: QuorateClient, args: RecoverArgs): Promise<void> {
  if (args.dryRun && args.confirm !== undefined) throw new UsageError('--dry-run and --confirm exclude each other');
  const lost = args.lost?.split(',').map((id) => id.trim()) ?? [];
  const request = async (confirm: string | undefined): Promise<RecoveryView> => {
    const view = await withHints(HINTS, () => client.admin.recover({ lost, confirm, timeoutMs: TIMEOUT_MS }));
    await print(args.output, view, (colors) => renderRecovery(colors, view));
    return view;
  };
  const { confirm } = await request(args.confirm);
  if (confirm === null || args.dryRun) return;
  await askFor(confirm);
  await request(confirm);
}

export const recoverCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'recover',
    'Continue after losing a majority; can lose writes',
    (command) =>
      command
        .option('lost', valueOption('Comma-separated nodes whose data is permanently lost'))
        .option('dry-run', booleanOption('Only show what survives and what may be lost'))
        .option('confirm', valueOption('Code from the preview; proceeds without a prompt'))
        .example('$0 recover --lost n2,n3', 'Preview, confirm and recover'),
    (args) => withClient(args, (client) => run(client, args)),
  );
