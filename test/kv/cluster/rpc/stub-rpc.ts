/** An `Rpc` without a network, for unit tests of services. Encoding, validation and local dispatch are real. */
import { expect } from 'vitest';
import { type CallResult, type Handler, Rpc } from '../../../../src/kv/cluster/rpc/rpc.ts';
import type { Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import type { Clock, NodeId, Transport } from '../../../../src/raft/index.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

interface StubRpcOptions {
  readonly self?: NodeId;
  readonly clock?: Clock;
  /** Receives each handler that is registered. */
  readonly handle?: (method: Method, handler: Handler) => void;
  /** Responds to calls to peers. By default they are lost. */
  readonly call?: (to: NodeId, method: Method, body: Buffer, timeoutMs: number) => Promise<CallResult>;
}

export function stubRpc({
  self = 'n1',
  clock = new SimClock(new SimScheduler()),
  handle = () => {},
  call = async () => ({ kind: 'lost' }),
}: StubRpcOptions = {}): Rpc {
  const transport = { self, onFrame: () => {}, onPeer: () => {} } as unknown as Transport;
  const rpc = new Rpc(transport, clock, { next: () => 0 }, (error) => expect.fail(String(error)));
  rpc.handle = handle;
  rpc.call = (to, method, body, timeoutMs, done) => void call(to, method, Buffer.from(body), timeoutMs).then(done);
  return rpc;
}
