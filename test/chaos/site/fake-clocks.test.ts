/** A wrong wall clock is to be all that a node notices of libfaketime. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { FakeClocks, findFaketime } from './fake-clocks.js';

const LIBRARY = findFaketime();
const WAIT_MS = 1_000;
const HOUR_S = 3_600;

/** Waits as the thread of the log does after each write. */
const WAITER = `
  const before = process.cpuUsage();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${WAIT_MS});
  const { user, system } = process.cpuUsage(before);
  console.log(JSON.stringify({ cpuMs: (user + system) / 1000, wallMs: Date.now() }));
`;

it.skipIf(LIBRARY === null).each([-1, 1])('with libfaketime, %i hour off: a thread that waits sleeps', (hours) => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-clocks-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const clocks = new FakeClocks(LIBRARY!, directory);
  clocks.set('n1', hours * HOUR_S);
  const env = { ...process.env, ...clocks.launch('n1').environment };
  const said = execFileSync(process.execPath, ['-e', WAITER], { env, encoding: 'utf8', timeout: 30 * WAIT_MS });
  const { cpuMs, wallMs } = JSON.parse(said) as { cpuMs: number; wallMs: number };
  expect(Math.round((wallMs - Date.now()) / 1000 / HOUR_S)).toBe(hours);
  expect(cpuMs).toBeLessThan(WAIT_MS / 10);
});
