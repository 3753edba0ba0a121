/** The operations not yet linearized, as Lowe's doubly linked list of call and return events in time order. */
import type { Task } from './model.ts';

export class PendingSet {
  /** Event 2i is the call of task i and 2i + 1 its return. `#head` is the sentinel of the circular list. */
  readonly #next: Int32Array;
  readonly #previous: Int32Array;
  readonly #head: number;
  /** Bit set of placed tasks. */
  readonly #placed: Int32Array;
  readonly #returns: Float64Array;
  /** The last word of `#placed` that has a bit set, or -1. */
  #highWord = -1;
  size: number;

  /** `tasks` must be in call order and must all have returned. */
  constructor(tasks: readonly Task[]) {
    const count = tasks.length;
    this.size = count;
    this.#head = 2 * count;
    this.#next = new Int32Array(2 * count + 1);
    this.#previous = new Int32Array(2 * count + 1);
    this.#placed = new Int32Array((count >> 5) + 1);
    this.#returns = Float64Array.from(tasks, ({ op }) => op.return!);
    const timeOf = (event: number): number =>
      (event & 1) === 0 ? tasks[event >> 1]!.op.call : this.#returns[event >> 1]!;
    // At equal times calls come before returns: equal times are concurrent.
    const events = Array.from({ length: 2 * count }, (_, event) => event).sort(
      (a, b) => timeOf(a) - timeOf(b) || (a & 1) - (b & 1) || a - b,
    );
    let last = this.#head;
    for (const event of events) {
      this.#next[last] = event;
      this.#previous[event] = last;
      last = event;
    }
    this.#next[last] = this.#head;
    this.#previous[this.#head] = last;
  }

  has(task: number): boolean {
    return (this.#placed[task >> 5]! & (1 << (task & 31))) === 0;
  }

  remove(task: number): void {
    this.#unlink(2 * task);
    this.#unlink(2 * task + 1);
    this.#placed[task >> 5]! |= 1 << (task & 31);
    this.#highWord = Math.max(this.#highWord, task >> 5);
    this.size--;
  }

  /** Undoes the most recent removal. */
  restore(task: number): void {
    this.#link(2 * task + 1);
    this.#link(2 * task);
    this.#placed[task >> 5]! &= ~(1 << (task & 31));
    while (this.#highWord >= 0 && this.#placed[this.#highWord] === 0) this.#highWord--;
    this.size++;
  }

  /** Returns the tasks that may come next: those called before the first pending return. */
  candidates(): number[] {
    const found: number[] = [];
    for (let event = this.#next[this.#head]!; (event & 1) === 0 && event !== this.#head; event = this.#next[event]!) {
      found.push(event >> 1);
    }
    return found;
  }

  /** The time of the first return; infinity if nothing is pending. */
  get firstReturn(): number {
    let event = this.#next[this.#head]!;
    while ((event & 1) === 0 && event !== this.#head) event = this.#next[event]!;
    return event === this.#head ? Number.POSITIVE_INFINITY : this.#returns[event >> 1]!;
  }

  /** Identifies the set. Omits the leading words, which are all ones, and the trailing ones, which are zero. */
  fingerprint(): string {
    const first = this.#next[this.#head]! >> 1;
    let text = String(first);
    for (let word = first >> 5; word <= this.#highWord; word++) text += `,${this.#placed[word]!.toString(36)}`;
    return text;
  }

  #unlink(event: number): void {
    this.#next[this.#previous[event]!] = this.#next[event]!;
    this.#previous[this.#next[event]!] = this.#previous[event]!;
  }

  #link(event: number): void {
    this.#next[this.#previous[event]!] = event;
    this.#previous[this.#next[event]!] = event;
  }
}
