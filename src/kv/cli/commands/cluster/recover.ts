/** `quorate recover`: previews the recovery from a lost majority, and performs it once confirmed. */
import type { Argv } from 'yargs';
import type { ClusterView, QuorateClient, RecoveryView } from '../../../client/index.ts';
import { connectionOptions } from '../../args/connection.ts';
import { booleanOption, type GlobalOptions, valueOption } from '../../args/options.ts';
import { ask } from '../../common/confirm.ts';
import { CliError, UsageError, withHints } from '../../common/errors.ts';
import { print } from '../../common/output.ts';
import { renderRecovery } from '../../render/recovery.ts';
import { withClient } from '../with-client.ts';

/** The longest that a node accepts. */
const TIMEOUT_MS = 60_000;
/** A node waits up to 1 s for its peers before it responds with the status. */
const STATUS_TIMEOUT = '3s';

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
  if ((await ask('Type the confirmation code to proceed: ')) !== code)
    throw new CliError('not confirmed; nothing changed');
}

/** Returns the status as the nodes at `endpoints` see it, or null if they do not respond. */
const statusAt = (args: RecoverArgs, endpoints: RecoverArgs['endpoints']): Promise<ClusterView | null> =>
  withClient({ ...args, endpoints, session: undefined, timeout: STATUS_TIMEOUT }, (client) =>
    client.admin.cluster(),
  ).catch(() => null);

/**
 * Throws if a lost node still runs with its data. The survivors check this too, but cannot tell a lost node from one
 * behind a network partition. This command may reach both sides. If the other side is a majority and keeps serving,
 * a recovery would split the cluster in two, and later discard everything that the majority has written.
 */
async function checkLost(args: RecoverArgs, lost: readonly string[]): Promise<void> {
  const view = lost.length === 0 ? null : await statusAt(args, args.endpoints);
  if (view === null) return;
  const { endpoints } = connectionOptions(args, process.env);
  const { protocol } = new URL(endpoints[0]!);
  const advertised = view.nodes.flatMap(({ id, http }) => (lost.includes(id) ? `${protocol}//${http}` : []));
  const check = async (url: string): Promise<void> => {
    const other = await statusAt(args, url);
    if (other?.cluster_id !== view.cluster_id) return;
    const members = other.shards.flatMap((shard) => shard.members);
    const running = members.find(({ node, state }) => lost.includes(node) && state === 'ok');
    if (running === undefined) return;
    throw new CliError(
      `${running.node} is not lost: ${url} reports that it is running with its data; ` +
        'repair the network between the nodes, or stop the lost nodes first',
    );
  };
  await Promise.all([...new Set([...endpoints, ...advertised])].map(check));
}

async function run(client: QuorateClient, args: RecoverArgs): Promise<void> {
  if (args.dryRun && args.confirm !== undefined) throw new UsageError('--dry-run and --confirm exclude each other');
  const lost = args.lost?.split(',').map((id) => id.trim()) ?? [];
  const request = async (confirm: string | undefined): Promise<RecoveryView> => {
    await checkLost(args, lost);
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
        .option('lost', valueOption('Comma-separated nodes, or workers such as n2@3, whose data is permanently lost'))
        .option('dry-run', booleanOption('Only show what survives and what may be lost'))
        .option('confirm', valueOption('Code from the preview; proceeds without a prompt'))
        .example('$0 recover --lost n2,n3', 'Preview, confirm and recover'),
    (args) => withClient(args, (client) => run(client, args)),
  );
