/** A child process that listens as node `n2` and prints its port. */
import { openTcpTransport } from '../../../src/raft/transport/index.ts';
import { systemClock, systemRandom } from './system-clock.ts';

const transport = await openTcpTransport({
  self: 'n2',
  listen: { host: '127.0.0.1', port: 0 },
  incarnation: 'child',
  clusterId: () => 'c1',
  clock: systemClock,
  random: systemRandom,
});
console.log(transport.address.port);
