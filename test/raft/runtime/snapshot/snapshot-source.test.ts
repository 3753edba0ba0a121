import { expect, it } from 'vitest';
import type { FileExport } from '../../../../src/raft/ports.ts';
import { fileSource } from '../../../../src/raft/runtime/snapshot/snapshot-source.ts';

it("charges a chunk of files for its share of the receiver's row checks", async () => {
  const files = { totalBytes: 10_000, read: async () => Buffer.alloc(1_000) } as FileExport;
  expect((await fileSource(files, 600).read()).work).toEqual({ rows: 10, bytes: 1_000 });
});
