/** Tests that libfaketime shifts the wall clock without breaking timed waits. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { FakeClocks, findFaketime } from './fake-clocks.js';

const LIBRARY = findFaketime();
const WAIT_MS = 1_000;
const HOUR_S = 3_600;

/** Waits the way the WAL thread does after a write. */
const WAITER = `
  const before = process.cpuUsage();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${WAIT_MS});
  const { user, system } = process.cpuUsage(before);
  console.log(JSON.stringify({ cpuMs: (user + system) / 1000, wallMs: Date.now() }));
`;

it.skipIf(LIBRARY === null).each([-1, 1])('does not busy-wait with a clock offset of %i h', (hours) => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-clocks-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const clocks = new FakeClocks(LIBRARY!, directory);
  clocks.set('n1', hours * HOUR_S);
  const env = { ...process.env, ...clocks.launch('n1').environment };
  const output = execFileSync(process.execPath, ['-e', WAITER], { env, encoding: 'utf8', timeout: 30 * WAIT_MS });
  const { cpuMs, wallMs } = JSON.parse(output) as { cpuMs: number; wallMs: number };
  expect(Math.round((wallMs - Date.now()) / 1000 / HOUR_S)).toBe(hours);
  expect(cpuMs).toBeLessThan(WAIT_MS / 10);
});
