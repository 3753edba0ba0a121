/** The early collection of garbage, in a process whose collections V8 traces. */
import { expect, it } from 'vitest';
import { NODE_FLAGS } from '../../../../src/kv/cli/node/runtime-flags.ts';
import { Child } from '../../../support/child.ts';
import { needsLinux } from '../../../support/platform.ts';

/** Makes V8 start marking between the minor collection and the full one, and exits after the full one. */
const PROGRAM = `
  import { writeSync } from 'node:fs';
  import { constants, PerformanceObserver } from 'node:perf_hooks';
  import { limitGarbage } from '${new URL('../../../../src/kv/cli/node/garbage-limit.ts', import.meta.url)}';
  const MIB = 1_048_576;
  // Marking this many objects takes longer than a poll.
  globalThis.live = Array.from({ length: 2_000_000 }, (_, i) => ({ i }));
  gc();
  writeSync(1, 'begin\\n');
  const heartbeat = setInterval(() => writeSync(1, 'heartbeat\\n'), 1);
  globalThis.small = Buffer.alloc(8 * MIB);
  limitGarbage(64 * MIB);
  // V8 starts marking when buffers have grown by 64 MiB.
  globalThis.large = Buffer.alloc(100 * MIB);
  new PerformanceObserver((list) => {
    const isForcedFull = ({ detail }) =>
      detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR && detail.flags & constants.NODE_PERFORMANCE_GC_FLAGS_FORCED;
    if (list.getEntries().some(isForcedFull)) clearInterval(heartbeat);
  }).observe({ type: 'gc' });
`;

it('lets timers run between a collection that V8 has started and its own', async (context) => {
  needsLinux(context, '/proc');
  const flags = [...NODE_FLAGS, '--expose-gc', '--trace-gc', '--input-type=module'];
  const child = new Child(process.execPath, [...flags, '--eval', PROGRAM]);
  expect([await child.exited, child.err]).toEqual([0, '']);
  const pauses = child.out.split('begin')[1]!.split('heartbeat');
  const fullCollections = pauses.map((pause) => pause.match(/Mark-Compact/g)?.length ?? 0);
  expect(Math.max(...fullCollections), child.out).toBe(1);
});
