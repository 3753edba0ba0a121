/** Tests which failures reopen a node, and closing in the meantime. */
import { pino } from 'pino';
import { expect, it, vi } from 'vitest';
import { Supervisor } from '../../../src/kv/node/supervisor.ts';
import { systemClock } from '../../../src/kv/node/system-ports.ts';

const clock = { ...systemClock, after: (_ms: number, run: () => void) => systemClock.after(0, run) };
const EXHAUSTED = new Error('could not flush', { cause: new Error('IO error: 7.log: Too many open files') });
const log = pino({ level: 'silent' });
const nodeThat = (closed: Promise<void>) => ({ closed, close: vi.fn(async () => {}) });
const failed = (error: Error) => nodeThat(Promise.reject(error));

it('reopens while descriptors are lacking, but not after another error', async () => {
  const open = vi.fn(async () => failed(new Error('EIO'))).mockRejectedValueOnce(new Error('ENFILE: overflow'));
  await expect(new Supervisor(failed(EXHAUSTED), open, clock, log).closed).rejects.toThrow('EIO');
  expect(open).toHaveBeenCalledTimes(2);
});

it('stops retrying when it is closed', async () => {
  const open = vi.fn(() => Promise.reject(EXHAUSTED));
  const supervisor = new Supervisor(failed(EXHAUSTED), open, clock, log);
  await vi.waitFor(() => expect(open).toHaveBeenCalled(), 20_000);
  await supervisor.close();
  await expect(supervisor.closed).resolves.toBeUndefined();
});

it('closes a node that was still opening', async () => {
  const next = nodeThat(new Promise(() => {}));
  const opening = vi.fn<(resolve: (node: typeof next) => void) => void>();
  const supervisor = new Supervisor(failed(EXHAUSTED), () => new Promise<typeof next>(opening), clock, log);
  await vi.waitFor(() => expect(opening).toHaveBeenCalled(), 20_000);
  const closing = supervisor.close();
  opening.mock.calls[0]![0](next);
  await closing;
  expect(next.close).toHaveBeenCalled();
});
