/** A read error stops the node. Unless the next start then verifies the tables, the node would stop again and again. */
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/storage/engine/index.ts';
import { SUSPECT } from '../../../../src/kv/storage/engine/recovery/table-check.ts';
import type { StateEngine } from '../../../../src/raft/index.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';

const key = Buffer.from('k');
const range = { gte: key, lt: Buffer.from('l'), limit: 10, maxBytes: 1_024 };

it.each<[string, (engine: StateEngine) => Promise<unknown>]>([
  ['get', async (engine) => engine.get(key)],
  ['getMany', (engine) => engine.getMany([key])],
  ['range', (engine) => engine.range(range)],
  ['a snapshot', (engine) => engine.snapshot().range(range)],
])('marks the database as suspect if %s cannot read a table', async (_, read) => {
  const directory = temporaryDirectory();
  const engines = await openLevelEngines({ directory });
  const written = await engines.open('a');
  await written.write([{ key, value: key }]);
  await written.flush();
  await written.close();
  // LevelDB opens a table when it first needs it.
  const engine = await engines.open('a');
  const files = (): string[] => readdirSync(join(directory, 'a'));
  for (const file of files()) if (file.endsWith('.ldb')) rmSync(join(directory, 'a', file));
  await expect(read(engine).finally(() => engine.close())).rejects.toThrow('IO error');
  expect(files()).toContain(SUSPECT);
});
