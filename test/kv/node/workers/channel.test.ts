import { EventEmitter } from 'node:events';
import { expect, it } from 'vitest';
import { Channel, type Endpoint } from '../../../../src/kv/node/workers/channel.ts';

interface Calls {
  double(value: number): Promise<number>;
}

/** A channel whose other end responds once `gate` resolves. */
function connect(gate: Promise<unknown>) {
  const [near, far] = [new EventEmitter(), new EventEmitter()];
  const endpoint = (own: EventEmitter, other: EventEmitter): Endpoint =>
    Object.assign(own, { send: (message: object) => other.emit('message', message) });
  const received: number[] = [];
  const double = (value: number): Promise<number> => {
    received.push(value);
    return gate.then(() => 2 * value);
  };
  new Channel<object, Calls>(endpoint(far, near), { double });
  return { channel: new Channel<Calls, object>(endpoint(near, far), {}), near, received };
}

it('resolves the pending calls to null when the other process exits', async () => {
  const { channel, near } = connect(new Promise(() => {}));
  const pending = channel.call('double', 1);
  near.emit('disconnect');
  expect(await pending).toBeNull();
});

it('sends a stuck process no further calls with a time limit until it has responded', async () => {
  const gate = Promise.withResolvers<void>();
  const { channel, received } = connect(gate.promise);
  expect(await channel.callWithin(1, 'double', 1)).toBeNull();
  expect(await channel.callWithin(60_000, 'double', 2)).toBeNull();
  gate.resolve();
  expect(await channel.call('double', 3)).toBe(6);
  expect(await channel.callWithin(60_000, 'double', 4)).toBe(8);
  expect(received).toEqual([1, 3, 4]);
});
