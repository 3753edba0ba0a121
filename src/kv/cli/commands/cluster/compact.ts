/** `quorate compact`: frees the disk space of deleted data now, and shows each node's usage before and after. */
import type { Argv } from 'yargs';
import type { CompactionView, QuorateClient } from '../../../client/index.ts';
import { booleanOption, type GlobalOptions, valueOption, WAIT_OPTION } from '../../args/options.ts';
import { CliError, UsageError } from '../../common/errors.ts';
import { type Colors, print, printAndFail } from '../../common/output.ts';
import { poll } from '../../common/poll.ts';
import { byteText } from '../../render/format.ts';
import { progressLine } from '../../render/progress-line.ts';
import { numeric, renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';

const pendingIn = ({ nodes }: CompactionView): number => nodes.reduce((sum, { pending }) => sum + pending.length, 0);

/** Follows the nodes on which the compaction started. */
async function follow(client: QuorateClient, started: CompactionView): Promise<CompactionView> {
  const ids = started.nodes.map(({ node }) => node);
  const line = await progressLine(pendingIn(started));
  return poll({
    initial: started,
    async fetch() {
      const { nodes, unreachable } = await client.admin.compaction();
      return {
        nodes: nodes.filter(({ node }) => ids.includes(node)),
        unreachable: [...started.unreachable, ...unreachable.filter((node) => ids.includes(node))],
      };
    },
    isDone: ({ nodes }) => !nodes.some(({ running }) => running),
    onUpdate: (view) => line.show(`replicas left: ${pendingIn(view)}`, pendingIn(started) - pendingIn(view)),
  }).finally(() => line.end());
}

function render(colors: Colors, before: CompactionView, after: CompactionView): Promise<string> {
  const sizes = ['BEFORE', 'NOW', 'DATA', 'LOG'].map(numeric);
  const rows = after.nodes.map(({ node, running, skipped, state_bytes, log_bytes }) => {
    const old = before.nodes.find((each) => each.node === node)!;
    const result = skipped.length === 0 ? 'done' : 'incomplete';
    const bytes = [old.state_bytes + old.log_bytes, state_bytes + log_bytes, state_bytes, log_bytes];
    return [node, running ? 'running' : result, ...bytes.map(byteText)];
  });
  return renderTable(colors, ['NODE', 'STATE', ...sizes], rows);
}

function failureOf({ nodes, unreachable }: CompactionView): CliError | null {
  const problems = [
    ...unreachable.map((node) => `${node} did not respond`),
    ...nodes.flatMap(({ node, skipped }) => skipped.map(({ group, reason }) => `${group} on ${node}: ${reason}`)),
  ];
  return problems.length === 0 ? null : new CliError(`compaction is incomplete: ${problems.join('; ')}; retry later`);
}

export const compactCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'compact',
    'Free the disk space of deleted data now',
    (command) =>
      command
        .option('node', valueOption('Compact only this node'))
        .option('shard', valueOption('Compact only the replicas of this shard'))
        .option('cancel', booleanOption('Cancel the compactions that were requested earlier'))
        .option('wait', WAIT_OPTION),
    (args) =>
      withClient(args, async (client) => {
        if (args.cancel) {
          if ((args.node ?? args.shard) !== undefined)
            throw new UsageError('--cancel: applies to all nodes and shards');
          const cancelled = await client.admin.cancelCompaction();
          const silent = cancelled.unreachable.join(', ');
          const failure = silent === '' ? null : new CliError(`${silent} did not respond, and may still be compacting`);
          return printAndFail(failure, () =>
            print(
              args.output,
              cancelled,
              () => 'compaction cancelled; each node finishes the replica that it has begun',
            ),
          );
        }
        const started = await client.admin.compact({ node: args.node, shard: args.shard });
        const view = args.wait ? await follow(client, started) : started;
        await printAndFail(failureOf(view), () => print(args.output, view, (colors) => render(colors, started, view)));
      }),
  );
