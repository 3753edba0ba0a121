/** Takes and scans verification checkpoints of a test shard. */
import type {
  Checkpoint,
  CheckpointReport,
  CheckpointRequest,
  ScanPace,
} from '../../../../../src/kv/storage/store/index.ts';
import { NO_SLOTS } from '../../../../../src/shardctrl/index.ts';
import type { Shard } from './moves.ts';

export const UNTHROTTLED: ScanPace = { step: { rows: 256, bytes: 256 * 1024 }, afterPage: async () => true };
export const CANCELLING: ScanPace = { ...UNTHROTTLED, afterPage: async () => false };
export const FULL: CheckpointRequest = { records: true, gone: NO_SLOTS };

export async function mark(shard: Shard, name = 'run/s1'): Promise<Checkpoint> {
  let taken: Checkpoint | null = null;
  shard.machine.expectCheckpoint(name, (view) => {
    taken = view;
  });
  await shard.run({ kind: 'mark', checkpointId: name });
  if (taken === null) throw new Error('no view was taken');
  return taken;
}

export async function scanReport(shard: Shard, request = FULL): Promise<CheckpointReport> {
  const view = await mark(shard);
  const report = await view.read(request, UNTHROTTLED);
  await view.close();
  if (report === null) throw new Error('the reading was ended');
  return report;
}
