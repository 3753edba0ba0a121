import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { Simulation } from './runner/simulation.ts';

describe('npm run sim', () => {
  it('replays a seed with the same trace in a new process', async () => {
    const { digest } = await new Simulation({ seed: 3, seconds: 8, keepTrace: false }).run();
    const args = [join(import.meta.dirname, 'main.ts'), '--seed', '3', '--seconds', '8'];
    const { stdout } = await promisify(execFile)(process.execPath, args);
    expect(stdout).toContain(`trace ${digest}`);
  });
});
