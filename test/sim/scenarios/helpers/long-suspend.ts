/** What it takes to see a write repeated after what was remembered of it has gone (F50). */
import type { HttpSend } from '../../../../src/kv/client/index.js';
import { IDEMPOTENCY_TTL_MS } from '../../../../src/kv/store/index.js';
import type { SimRandom } from '../../../support/random.js';
import type { Stage } from '../scenario.js';

/**
 * All nodes' machines have slept for longer than answers are remembered; the answer says for how long. That is wall clocks that have gone on
 * while the monotonic ones have not, and so it takes no simulated time. A node that starts afterwards knows nothing of it.
 */
export function sleepLong({ cluster }: Stage, random: SimRandom): number {
  const sleptMs = Math.round(IDEMPOTENCY_TTL_MS * random.between(1.2, 6));
  for (const { clock } of cluster.nodes) clock?.jumpWall(sleptMs);
  return sleptMs;
}

/** A client's line, on which the first answer that a write was carried out does not arrive. */
export class HangingLine {
  readonly #http: Stage['http'];
  #breakOff: ((error: Error) => void) | null = null;

  constructor(http: Stage['http']) {
    this.#http = http;
  }

  /** The write has been carried out. */
  get hasHung(): boolean {
    return this.#breakOff !== null;
  }

  readonly send: HttpSend = async (request) => {
    const response = await this.#http.send(request);
    if (this.hasHung || request.method !== 'PUT' || response.status >= 300) return response;
    return new Promise((_, reject) => {
      this.#breakOff = reject;
    });
  };

  /** The client learns that there will be no answer. */
  breakOff(): void {
    this.#breakOff?.(new Error('connection reset'));
  }
}
