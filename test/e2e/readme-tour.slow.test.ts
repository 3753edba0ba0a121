/** Runs the shell commands of the README's tour against `quorate dev`, and checks the output that the README shows. */
import { execFile, spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { Child } from '../support/child.js';
import { temporaryDirectory } from '../support/temporary-directory.js';
import { nodeEnvironment } from './support/local-cluster.js';
import { DEV_OFFSETS, freePortWith } from './support/ports.js';
import { PROGRAM } from './support/program.js';

const OUTPUT_MARKER = '# => ';

function tourSteps(): { command: string; expected: string[] }[] {
  const readme = readFileSync(new URL('../../README.md', import.meta.url), 'utf8');
  const tour = readme.split(/^## /m).find((section) => section.startsWith('A five-minute tour')) ?? '';
  const steps: ReturnType<typeof tourSteps> = [];
  for (const [, block] of tour.matchAll(/^```sh\n(.*?)\n```/gms)) {
    // An indented line continues the command.
    for (const line of block!.split(/\n(?! )/)) {
      if (line.startsWith(OUTPUT_MARKER)) steps.at(-1)!.expected.push(line.slice(OUTPUT_MARKER.length));
      else steps.push({ command: line, expected: [] });
    }
  }
  return steps;
}

it('the README tour works as written', async ({ skip }) => {
  skip(spawnSync('bash', ['-c', 'type curl pgrep redis-cli']).status !== 0, 'needs bash, curl, pgrep and redis-cli');
  const steps = tourSteps();
  expect(steps.map(({ command }) => command)).toContainEqual(expect.stringContaining('quorate reshard'));

  const cwd = temporaryDirectory();
  const port = await freePortWith(DEV_OFFSETS);
  const dev = new Child(process.execPath, [PROGRAM, 'dev', '--port', String(port)], { cwd });
  onTestFinished(async () => void (await dev.end()));
  await dev.prints('Ctrl-C');

  const script = [
    'set -eo pipefail',
    "trap 'jobs -p | xargs -r kill' EXIT",
    // The tour bypasses npx for a command that it stops with a signal.
    `node() { exec "${process.execPath}" "${PROGRAM}" "\${@:2}"; }`,
    'export QUORATE_ENDPOINTS=http://127.0.0.1:7001,http://127.0.0.1:7002,http://127.0.0.1:7003',
    `npx() { "${process.execPath}" "${PROGRAM}" "\${@:2}"; }`,
    ...steps.flatMap(({ command }) => [command, "printf '\\0'"]),
  ]
    .join('\n')
    .replaceAll(/(?<=:|-p )7[02]0\d\b/g, (readmePort) => String(port + Number(readmePort) - 7001));
  const { stdout } = await promisify(execFile)('bash', ['-c', script], { cwd, env: nodeEnvironment() });
  const outputs = stdout.split('\0');
  for (const [i, { command, expected }] of steps.entries()) {
    for (const text of expected) expect(outputs[i], command).toContain(text);
  }
});
