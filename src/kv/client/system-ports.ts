/** The real world behind the client's ports: the process's clock, timers and randomness. */
import { randomBytes } from 'node:crypto';
import type { Random, Timer } from '../../raft/index.js';
import type { ClientClock } from './types.js';

export const systemClock: ClientClock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  after(delayMs: number, run: () => void): Timer {
    const timer = setTimeout(run, delayMs);
    return { cancel: () => clearTimeout(timer) };
  },
};

/** For jitter. */
export const systemRandom: Random = { next: () => Math.random() };

/** 128 bits as 32 hexadecimal digits. Without `random` from the system's secure source. */
export function drawIdempotencyKey(random: Random | undefined): string {
  if (random === undefined) return randomBytes(16).toString('hex');
  let key = '';
  for (let word = 0; word < 4; word++) {
    key += Math.floor(random.next() * 0x1_0000_0000)
      .toString(16)
      .padStart(8, '0');
  }
  return key;
}
