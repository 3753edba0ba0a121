/** The program of a worker process, which the supervisor of its node starts. */
import { SupervisorLink } from '../../node/workers/supervisor-link.ts';
import { runNode } from './run-node.ts';
import { tuneRuntime } from './runtime-flags.ts';
import { killProcess } from './watchdog.ts';

tuneRuntime();
// The kernel closes the channel when the supervisor dies. `node:cluster` would then exit, which waits for a stalled disk.
process.prependListener('disconnect', killProcess);
// A worker must keep running when its output cannot be written, for example on a full disk.
for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined);

const link = await SupervisorLink.connect(process).catch(() => process.exit(1));
// A terminal or a service manager signals all processes of the node. Only the supervisor can tell that from a single one.
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => void link.channel.call('signalled'));
await runNode(link.assignment.config, link);
