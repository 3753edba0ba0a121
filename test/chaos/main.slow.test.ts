/** Runs `quorate chaos` on local clusters. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { EXIT } from '../../src/kv/chaos/report/verdict.ts';
import { until } from '../../src/kv/chaos/support/until.ts';
import { WORKLOADS } from '../../src/kv/chaos/workloads/registry.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { walkIn } from '../support/walks.ts';
import { chaos, eventsIn, RELAXED, startChaos } from './run-command.ts';

function readProc(pid: string, name: string): string {
  try {
    return readFileSync(`/proc/${pid}/${name}`, 'utf8');
  } catch {
    return '';
  }
}

/** Returns the files in a run's temporary directory, and the processes whose command lines name it. */
const leftIn = (directory: string): string[] => [
  ...readdirSync(directory),
  ...readdirSync('/proc')
    .map((pid) => readProc(pid, 'cmdline'))
    .filter((line) => line.includes(directory)),
];

describe('quorate chaos', () => {
  it.each([
    [['--nemesis=earthquake'], '--nemesis earthquake: unknown name'],
    [['--endpoints=http://127.0.0.1:1'], '--endpoints: .*127\\.0\\.0\\.1:1'],
    [['--endpoints=http://127.0.0.1:1', '--nemesis=all'], "--nemesis all: needs the cluster's processes"],
    [['--fault=true', '--heal=true'], '--fault: needs --endpoints'],
    [['--endpoints=http://127.0.0.1:1', '--fault=true'], '--fault and --heal'],
    [['--nemesis=coordinator', '--workload=bank'], '--nemesis coordinator:preparing: needs the workload retries'],
    [['--out=/proc/report'], '--out: '],
    [['check', 'no-such-directory'], 'no-such-directory/events.json does not exist'],
    [['cleanup', 'no-such-directory'], 'no-such-directory is not the directory of a run'],
  ])('exits with 2 and one line for %j', async (args, message) => {
    const stderr = expect.stringMatching(`^quorate: ${message}.*\n$`);
    expect(await chaos(args)).toEqual({ code: EXIT.usage, stdout: '', stderr });
  });

  it('lists nemeses and workloads', async () => {
    const { code, stdout } = await chaos(['--list']);
    expect(code).toBe(EXIT.ok);
    for (const name of [
      'kill:all',
      'partition:bridge',
      'power-cut:all',
      'deposed-leader',
      'reshard',
      'members',
      'bank',
    ])
      expect(stdout).toContain(`  ${name} `);
  });

  it('passes under aimed faults, kills, reshards and joins, and its report can be checked again', async () => {
    const [out, scratch] = [temporaryDirectory(), temporaryDirectory()];
    const faults = ['kill:one', 'deposed-leader', 'move:cutover-source'];
    const args = [`--nemesis=${faults},reshard,members`, '--keys=1000', '--seed=3', RELAXED, `--out=${out}`];
    // The variable must not turn the run against that address.
    const { code, stdout, stderr } = await chaos(args, { TMPDIR: scratch, QUORATE_ENDPOINTS: 'http://127.0.0.1:1' });
    expect({ code, stderr }, stdout).toEqual({ code: EXIT.ok, stderr: '' });
    // Besides the workloads: members, replicas, raft, and the promises of the killed node.
    expect(stdout).toContain(`safety checks: all ${WORKLOADS.length + 4} passed`);
    expect(stdout).toMatch(/progress: \d+ operations.*\nPASSED: [^\n]*\n$/s);
    expect(leftIn(scratch)).toEqual([]);
    expect(readFileSync(join(out, 'timeline.html'), 'utf8')).toContain('PASSED: no violations');
    const events = eventsIn(out);
    expect(events.faults.map(({ nemesis }: { nemesis: string }) => nemesis)).toEqual(
      expect.arrayContaining([
        ...faults,
        'reshard:split',
        'reshard:merge',
        'reshard:copy',
        'members:join',
        'members:drain',
      ]),
    );
    for (const { name, succeeded } of events.workloads) expect(succeeded, name).toBeGreaterThan(20);

    expect(await chaos(['check', out])).toMatchObject({ code: EXIT.ok });
    const history = join(out, 'history-register.jsonl');
    const text = readFileSync(history, 'utf8');
    writeFileSync(history, text.replace(/("outcome":"found","value":")/, '$1never written by '));
    expect(await chaos(['check', out])).toMatchObject({
      code: EXIT.violation,
      stdout: expect.stringMatching(/register\d via n\d+ +get register\/.* → found "never written by /),
    });
    writeFileSync(history, `${text.split('\n').slice(0, 50).join('\n')}\n`);
    expect((await chaos(['check', out])).code).toBeOneOf([EXIT.inconclusive, EXIT.violation]);
    writeFileSync(history, text.slice(0, -10));
    expect(await chaos(['check', out])).toMatchObject({
      code: EXIT.usage,
      stderr: expect.stringContaining('invalid JSON'),
    });
  }, 480_000);

  it("passes with the README's command", async () => {
    const [step, ...others] = walkIn('README.md', '### Break it');
    expect([step!.expected, others]).toEqual([['PASSED'], []]);
    const args = step!.commands.replace('npx quorate chaos ', '').split(' ');
    const { code, stdout } = await chaos([...args, `--out=${temporaryDirectory()}`]);
    expect(code, stdout).toBe(EXIT.ok);
    expect(stdout).toMatch(/\nreport: .*\nPASSED/s);
  }, 480_000);

  it.each([
    { name: 'Ctrl-C', signals: ['SIGINT'], code: EXIT.interrupted },
    { name: 'a second Ctrl-C', signals: ['SIGINT', 'SIGINT'], code: EXIT.interrupted },
    { name: 'SIGKILL', signals: ['SIGKILL'], code: null },
  ] as const)('leaves no process or file after $name, with a node paused', async ({ signals, code }) => {
    const [out, scratch] = [temporaryDirectory(), temporaryDirectory()];
    const args = ['--time=5m', '--nemesis=stop:one,disk-full', '--workload=bank', '--seed=4', RELAXED, `--out=${out}`];
    const child = startChaos(args, { TMPDIR: scratch });
    await child.prints('SIGSTOP');
    expect(leftIn(scratch)).not.toEqual([]);
    for (const signal of signals) {
      child.process.kill(signal);
      if (signal === 'SIGINT') await child.prints('stopping early');
    }
    expect(await child.exited, child.out).toBe(code);
    if (signals.join() === 'SIGINT') expect(child.out).toMatch(/INTERRUPTED: no failures so far\n$/);
    if (signals.join() === 'SIGINT') expect(await chaos(['check', out])).toMatchObject({ code });
    // After a SIGKILL, another process cleans up.
    if (code === null) await until('the cleanup', 60_000, async () => leftIn(scratch).length === 0);
    expect(leftIn(scratch)).toEqual([]);
  });
});
