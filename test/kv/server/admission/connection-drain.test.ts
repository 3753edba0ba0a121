import { EventEmitter } from 'node:events';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { OutOfService } from '../../../../src/kv/api/admin/cluster.ts';
import { ConnectionDrain } from '../../../../src/kv/server/admission/connection-drain.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

// The last two numbers are when closing begins, and when the clients count as gone.
it.each<[OutOfService, string, number | null, number | null]>([
  ['stopping', 'balanced and busy', 8_000, 13_250],
  ['stopping', 'balanced', 8_000, 9_750],
  ['stopping', 'busy', 0, 5_250],
  ['drained', 'balanced', 8_000, 9_750],
  ['drained', 'busy', 0, 5_250],
  ['drained', 'busy with slow requests', 0, 15_250],
  ['isolated', 'balanced and busy', 0, null],
  ['isolated', 'busy', null, null],
  ['removed', 'balanced', 0, 750],
])('a node that is %s and %s begins to close after %s ms', (reason, use, ...expected) => {
  const drain = new ConnectionDrain();
  const node = { reason, isStopping: reason === 'stopping', servesClients: true };
  const times: (number | null)[] = [null, null];
  for (let ms = 0; ms < 20_000; ms += 250) {
    if (use.includes('balanced')) drain.noteHealthCheck();
    const socket = new EventEmitter();
    if (use.includes('busy')) drain.noteRequest(socket);
    if (!use.includes('slow')) socket.emit('close');
    drain.update(node, 8_000);
    if (drain.isClosing) times[0] ??= ms;
    if (!node.servesClients) times[1] ??= ms;
    vi.advanceTimersByTime(250);
  }
  expect(times).toEqual(expected);
  drain.update({ ...node, reason: null }, 8_000);
  expect(drain.isClosing).toBe(false);
});
