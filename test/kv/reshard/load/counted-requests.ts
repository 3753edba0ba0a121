/** A request counter that samples every key and records entries such as `wrote 7629 k`. */
import type { RequestCounter } from '../../../../src/kv/cluster/executor/request-counter.ts';

export class CountedRequests implements RequestCounter {
  readonly counted: string[] = [];

  countRead(slot: number): boolean {
    this.counted.push(`read ${slot}`);
    return true;
  }

  countWrite(slot: number): boolean {
    this.counted.push(`wrote ${slot}`);
    return true;
  }

  sampleKey(key: Uint8Array): void {
    const last = this.counted.pop();
    this.counted.push(`${last} ${Buffer.from(key)}`);
  }
}
