/**
 * Checks the verification results that the controller stores. A shard becomes clean only if all its members have
 * scanned the same checkpoint without findings, and differences and rebuilds need an injected disk fault.
 */
import { ScanJob } from '../../../../src/kv/maintenance/verify/scan-job.ts';
import type { VerificationRecord } from '../../../../src/shardctrl/index.ts';
import { VerificationRecords } from '../../../../src/shardctrl/state/verification-records.ts';
import { spyOn, withSpies } from '../../common/spy.ts';

export class VerificationResults {
  readonly #faultyNodes: () => readonly string[];
  readonly #failed: (what: string) => void;
  /** Remembered, because a result is applied again when a log is replayed, perhaps after the disk was replaced. */
  readonly #everFaulty = new Set<string>();
  /** The scans that found nothing, by shard and checkpoint index. */
  readonly #cleanScans = new Map<string, Set<ScanJob>>();

  constructor(faultyNodes: () => readonly string[], failed: (what: string) => void) {
    this.#faultyNodes = faultyNodes;
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      spyOn(
        ScanJob.prototype,
        'status',
        (status) =>
          function (this: ScanJob, index: number | null) {
            const response = status.call(this, index);
            for (const node of self.#faultyNodes()) self.#everFaulty.add(node);
            if (response.kind === 'read' && response.report.findingCount === 0) {
              const key = `${this.shard}@${response.report.index}`;
              self.#cleanScans.set(key, (self.#cleanScans.get(key) ?? new Set<ScanJob>()).add(this));
            }
            return response;
          },
      ),
      spyOn(
        VerificationRecords.prototype,
        'put',
        (put) =>
          function (this: VerificationRecords, record: VerificationRecord) {
            const violation = self.#check(this.get(record.shard), record);
            if (violation !== null) self.#failed(`verification results: s${record.shard} ${violation}`);
            put.call(this, record);
          },
      ),
    ]);
  }

  #check(before: VerificationRecord | undefined, { shard, result, detail, attempt, rebuild }: VerificationRecord) {
    if (rebuild !== null && !this.#everFaulty.has(rebuild.node)) return `is rebuilt on the intact ${rebuild.node}`;
    if (result === 'differences') return this.#everFaulty.size > 0 ? null : `differs without a disk fault: ${detail}`;
    if (result !== 'clean') return before?.result === 'differences' ? `lost its differences to ${result}` : null;
    const scans = this.#cleanScans.get(`${shard}@${attempt!.index}`)?.size ?? 0;
    return scans >= attempt!.seen.length ? null : `is clean after ${scans} of ${attempt!.seen.length} scans`;
  }
}
