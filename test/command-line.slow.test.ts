/** Usage errors and help of the developer scripts. */
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';

const run = (program: string, ...args: string[]): { status: number | null; stdout: string; stderr: string } =>
  spawnSync(process.execPath, ['--import', 'tsx', join(import.meta.dirname, program), ...args], { encoding: 'utf8' });

describe('developer script arguments', () => {
  it.each([
    ['sim/main.ts', ['--seeds', 'many'], 'sim: --seeds: many is not a whole number from 1; see --help\n'],
    ['sim/main.ts', ['--seeds'], 'sim: Not enough arguments following: seeds; see --help\n'],
    [
      'sim/main.ts',
      ['--seed', '7', '--only', 'kil'],
      /^sim: --only: unknown fault "kil"; expected kill, power_cut, .*\n$/,
    ],
    ['sim/main.ts', ['7'], 'sim: 7: takes options only; see --help\n'],
    [
      'bench/reshard/main.ts',
      ['--share', '50'],
      /^bench:reshard: --share: 50 is not a number from 0 to 1, like 0.5; .*\n$/,
    ],
    ['model/main.ts', ['--quik'], 'model: Unknown argument: quik; see --help\n'],
  ])('rejects %s %j', (program, args, message) => {
    const { status, stdout, stderr } = run(program, ...args);
    expect([status, stdout]).toEqual([2, '']);
    if (typeof message === 'string') expect(stderr).toBe(message);
    else expect(stderr).toMatch(message);
  });

  it('prints usage and examples for --help', () => {
    const { status, stdout, stderr } = run('sim/main.ts', '--help');
    expect([status, stderr]).toEqual([0, '']);
    expect(stdout).toMatch(/^npm run sim -- \[options\]\n.*--seed 7 +run one seed and print its trace if it fails\n/s);
  });
});
