/**
 * Runs the shell commands of the README and of docs/tour.md against `quorate dev`, and checks the output that the pages
 * promise. The README's chaos run needs an idle machine, and is in `test/chaos/main.slow.test.ts`.
 */
import { spawnSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { describe, expect, it, onTestFinished, type TestContext } from 'vitest';
import { Child } from '../support/child.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { type WalkStep, walkIn } from '../support/walks.ts';
import { nodeEnvironment } from './support/local-cluster.ts';
import { DEV_OFFSETS, freePortWith } from './support/ports.ts';
import { PROGRAM } from './support/program.ts';

/** Loading and deleting 100,000 keys can take minutes on a busy machine. */
const RESHARD_HANG_MS = 600_000;

// An interactive zsh, the default on macOS, has no comments, expands `!`, and rejects a pattern without a match.
describe.for([
  { shell: 'bash', flags: [] },
  { shell: 'zsh', flags: ['--no-rcs', '--interactive'] },
])('in $shell', ({ shell, flags }) => {
  /** Starts a development cluster. `run` pastes a step into a new shell, and resolves once that has succeeded. */
  async function startWalk({ skip }: TestContext, programs: string) {
    const missing = spawnSync('bash', ['-c', `type ${shell} ${programs}`]).status !== 0;
    skip(missing, `needs these programs: ${shell} ${programs}`);
    const cwd = temporaryDirectory();
    const port = await freePortWith(DEV_OFFSETS);
    const dev = new Child(process.execPath, [PROGRAM, 'dev', '--port', String(port)], { cwd });
    onTestFinished(async () => void (await dev.end()));
    await dev.prints('Ctrl-C');

    function start({ commands }: WalkStep): Child {
      const script = [
        'set -eo pipefail',
        "trap 'kill $(pgrep -P $$) 2> /dev/null || true' EXIT",
        // The tour bypasses npx for a command that it stops with a signal.
        `node() { exec "${process.execPath}" "${PROGRAM}" "\${@:2}"; }`,
        'export QUORATE_ENDPOINTS=http://127.0.0.1:7001,http://127.0.0.1:7002,http://127.0.0.1:7003',
        `npx() { "${process.execPath}" "${PROGRAM}" "\${@:2}"; }`,
        commands,
      ]
        .join('\n')
        .replaceAll(/(?<=:|-p )7[02]0\d\b/g, (pagePort) => String(port + Number(pagePort) - 7001));
      // Detached, because an interactive shell would read from the terminal that runs the tests.
      const terminal = new Child(shell, flags, { cwd, env: nodeEnvironment(), detached: true });
      terminal.process.stdin!.end(`${script}\n`);
      return terminal;
    }

    async function finish({ commands, expected }: WalkStep, terminal: Child): Promise<void> {
      expect(await terminal.exited, terminal.err).toBe(0);
      expect(expected, commands).not.toEqual([]);
      for (const text of expected) expect(terminal.out, commands).toContain(text);
    }

    return { cwd, start, finish, run: (step: WalkStep) => finish(step, start(step)) };
  }

  it("uses the README's HTTP API, and follows the longer tour", async (context) => {
    const { cwd, run } = await startWalk(context, 'curl pgrep redis-cli');
    for (const step of walkIn('README.md', '### Use the HTTP API')) await run(step);
    for (const step of walkIn('docs/tour.md', '# A longer tour')) await run(step);
    expect(readdirSync(cwd)).toEqual(['.quorate']);
  });

  // These commands use no feature of the shell, and take minutes, so one shell is enough.
  if (shell === 'bash')
    it("reshards under the README's load, without an error", { timeout: RESHARD_HANG_MS }, async (context) => {
      const { start, finish, run } = await startWalk(context, 'pgrep');
      const [load, reshard, ...others] = walkIn('README.md', '### Reshard under load');
      expect(others).toEqual([]);
      const bench = start(load!);
      await bench.prints(' 3s ');
      await run(reshard!);
      await finish(load!, bench);
      expect(bench.out, 'the column ERRORS').toMatch(/^ +total +\d+ +0 /m);
      expect(bench.err).toContain('deleted 100000 keys');
    });
});
