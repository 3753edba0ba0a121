/** How `backup log` and `backup list` show restore points that cannot be restored. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { DirectoryTarget } from '../../../../src/kv/tools/backup/archive/directory-target.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { keyRecord } from '../../tools/backup/sample-backup.ts';
import { samplePoints } from '../../tools/backup/sample-points.ts';
import { runInProcess } from '../fake-node.ts';

test('marks the points of a lost base in the table and in JSON', async () => {
  const directory = temporaryDirectory();
  const at = (revision: number) => [keyRecord('k', 0, { revision })];
  const samples = [{ base: at(1) }, { changes: at(2) }, { changes: at(3), base: at(3) }, { changes: at(4) }];
  await samplePoints(samples, new DirectoryTarget(directory));
  rmSync(join(directory, 'bases/0-0000000000000000'), { recursive: true });
  const run = (command: string, ...flags: string[]) => runInProcess(['backup', command, directory, ...flags]);

  for (const selection of ['--prefix', '--key']) {
    const { out, err } = await run('log', selection, 'k');
    expect(
      out
        .trimEnd()
        .split('\n')
        .slice(1)
        .map((line) => /\[.*\]$/.exec(line)?.[0]),
    ).toEqual(['[POINT and PREVIOUS not restorable]', '[PREVIOUS not restorable]', undefined]);
    expect(err).toContain('cannot be restored: bases/0-0000000000000000/manifest.json is missing');
    expect(JSON.parse((await run('log', selection, 'k', '--json')).out).points).toMatchObject([
      { restorable: false, previous_restorable: false },
      { restorable: true, previous_restorable: false },
      { restorable: true, previous_restorable: true },
    ]);
  }
  expect((await run('list')).out).toContain('2 restore points that cannot be restored');
  expect(JSON.parse((await run('list', '-o', 'json')).out)).toMatchObject({ unrestorable_points: 2 });
});
