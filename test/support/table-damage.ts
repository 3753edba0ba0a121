/** Damages LevelDB's table files in place, so that a process that has them open sees the change. */
import { closeSync, openSync, readFileSync, truncateSync, writeSync } from 'node:fs';
import type { TestContext } from 'vitest';
import { levelBuild } from '../../src/kv/storage/engine/index.ts';
import { FOOTER_BYTES, type Handle, handlesIn, readFooter } from '../../src/kv/storage/engine/recovery/table-format.ts';
import type { Lehmer } from '../kv/storage/engine/level-image.ts';

export const TABLE_PARTS = ['data', 'index', 'filter', 'meta index', 'footer'] as const;
export type TablePart = (typeof TABLE_PARTS)[number];

/** A `beforeEach` hook for tests that the published build cannot pass. */
export const needsPatchedLevelDb = ({ skip }: TestContext): void =>
  skip(levelBuild().name !== 'patched', "needs the patched LevelDB; run 'npm run build:leveldb'");

/** Returns the byte ranges of one part of an intact table. */
export function blocksOf(path: string, part: TablePart): Handle[] {
  const table = readFileSync(path);
  const { index, metaIndex } = readFooter(table.subarray(-FOOTER_BYTES), table.length);
  const listedIn = (block: Handle) => handlesIn(table.subarray(block.offset, block.end), block, table.length);
  const footer = { offset: table.length - FOOTER_BYTES, end: table.length };
  return {
    data: listedIn(index),
    index: [index],
    filter: listedIn(metaIndex),
    'meta index': [metaIndex],
    footer: [footer],
  }[part];
}

export function overwrite(path: string, offset: number, bytes: Buffer): void {
  const file = openSync(path, 'r+');
  writeSync(file, bytes, 0, bytes.length, offset);
  closeSync(file);
}

/** Flips a bit, writes zeros or noise, or truncates the file, at a random place of `part`. Describes what it did. */
export function damageAtRandom(path: string, part: TablePart, random: Lehmer): string {
  const blocks = blocksOf(path, part);
  const { offset, end } = blocks[random.below(blocks.length)]!;
  const at = offset + random.below(end - offset);
  const length = Math.min(end - at, 1 + random.below(512));
  const kind = (['bit', 'bit', 'bit', 'zeros', 'zeros', 'noise', 'truncation'] as const)[random.below(7)]!;
  if (kind === 'truncation') truncateSync(path, at);
  else if (kind === 'bit') overwrite(path, at, Buffer.of(readFileSync(path)[at]! ^ (1 << random.below(8))));
  else overwrite(path, at, kind === 'zeros' ? Buffer.alloc(length) : random.bytes(length));
  return `${kind} at byte ${at} (${part}) of ${path}`;
}
