/** Runs the shell commands of the README's tour against `quorate dev`, and checks the output that the README shows. */
import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { expect, it, onTestFinished } from 'vitest';
import { Child } from '../support/child.js';
import { temporaryDirectory } from '../support/temporary-directory.js';
import { nodeEnvironment } from './support/local-cluster.js';
import { DEV_OFFSETS, freePortWith } from './support/ports.js';
import { PROGRAM } from './support/program.js';

/** Loading and deleting 100,000 keys can take minutes on a busy machine. */
const TOUR_HANG_MS = 600_000;

/** Returns each block of commands, and the texts that the paragraph before it introduces with "prints". */
function tourSteps(): { commands: string; expected: string[] }[] {
  const readme = readFileSync(new URL('../../README.md', import.meta.url), 'utf8');
  const tour = readme.split(/^## /m).find((section) => section.startsWith('A five-minute tour')) ?? '';
  return Array.from(tour.matchAll(/(.*?)^```sh\n(.*?)\n```/gms), ([, prose, commands]) => ({
    commands: commands!,
    expected: prose!.match(/(?<=prints\s`)[^`]+/g) ?? [],
  }));
}

// An interactive zsh, the default on macOS, has no comments, expands `!`, and rejects a pattern without a match.
it.for([
  { shell: 'bash', flags: [] },
  { shell: 'zsh', flags: ['--no-rcs', '--interactive'] },
])('the README tour works as written in $shell', { timeout: TOUR_HANG_MS }, async ({ shell, flags }, { skip }) => {
  const programs = `${shell} curl pgrep redis-cli`;
  skip(spawnSync('bash', ['-c', `type ${programs}`]).status !== 0, `needs these programs: ${programs}`);
  const steps = tourSteps();
  expect(steps.map(({ commands }) => commands)).toContainEqual(expect.stringContaining('quorate reshard'));

  const cwd = temporaryDirectory();
  const port = await freePortWith(DEV_OFFSETS);
  const dev = new Child(process.execPath, [PROGRAM, 'dev', '--port', String(port)], { cwd });
  onTestFinished(async () => void (await dev.end()));
  await dev.prints('Ctrl-C');

  const script = [
    'set -eo pipefail',
    "trap 'kill $(pgrep -P $$) 2> /dev/null || true' EXIT",
    // The tour bypasses npx for a command that it stops with a signal.
    `node() { exec "${process.execPath}" "${PROGRAM}" "\${@:2}"; }`,
    'export QUORATE_ENDPOINTS=http://127.0.0.1:7001,http://127.0.0.1:7002,http://127.0.0.1:7003',
    `npx() { "${process.execPath}" "${PROGRAM}" "\${@:2}"; }`,
    ...steps.flatMap(({ commands }) => [commands, "printf '\\0'"]),
  ]
    .join('\n')
    .replaceAll(/(?<=:|-p )7[02]0\d\b/g, (readmePort) => String(port + Number(readmePort) - 7001));
  // Detached, because an interactive shell would read from the terminal that runs the tests.
  const tour = new Child(shell, flags, { cwd, env: nodeEnvironment(), detached: true });
  tour.process.stdin!.end(`${script}\n`);
  expect(await tour.exited, tour.err).toBe(0);
  const outputs = tour.out.split('\0');
  for (const [i, { commands, expected }] of steps.entries()) {
    expect(expected, commands).not.toEqual([]);
    // A bare number could also be part of a checksum, so it must have a line of its own.
    for (const text of expected) expect(outputs[i], commands).toContain(/^\d+$/.test(text) ? `\n${text}\n` : text);
  }
  expect(tour.err).toContain('deleted 100000 keys');
  expect(readdirSync(cwd)).toEqual(['.quorate']);
});
