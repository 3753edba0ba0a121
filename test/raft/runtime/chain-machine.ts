/**
 * A test state machine with registers and a running checksum of all commands. Equal checksums show that two replicas
 * applied the same commands in the same order. `name=value` sets a register.
 */
import { crc32c } from 'node:zlib';
import type { Entry, StateEngine, StateMachine, StateRows } from '../../../src/raft/index.ts';

const CHAIN = Buffer.from([1]);
const REGISTER = 2;

export interface Applied {
  readonly index: number;
  readonly chain: number;
}

export const registerKey = (name: string): Buffer => Buffer.concat([Buffer.of(REGISTER), Buffer.from(name)]);

/** The expected checksum after `commands`. */
export const chainOf = (commands: readonly string[]): number =>
  commands.reduce((chain, command) => crc32c(Buffer.from(command), chain), 0);

export interface ChainMachineOptions {
  /** Called for each command. May throw to make `apply` fail. */
  readonly beforeApply?: (text: string) => void;
  readonly beforeOpen?: (engine: StateEngine) => void | Promise<void>;
  /** Implements `checkRow` for register values. */
  readonly registerFault?: (value: Buffer) => string | null;
}

export class ChainMachine implements StateMachine {
  readonly #options: ChainMachineOptions;
  #rows: StateRows | null = null;
  chain = 0;
  count = 0;
  /** The chain after each command that this instance has applied, by index. */
  readonly chains = new Map<number, number>();
  /** Index of the last applied command. Persisted. */
  index = 0;

  constructor(options: ChainMachineOptions = {}) {
    this.#options = options;
  }

  async open(engine: StateEngine, rows: StateRows): Promise<void> {
    await this.#options.beforeOpen?.(engine);
    this.#rows = rows;
    const row = engine.get(CHAIN);
    if (row === undefined) return;
    this.chain = row.readUInt32LE(0);
    this.count = row.readUInt32LE(4);
    this.index = row.readUInt32LE(8);
  }

  apply(entry: Entry): Applied {
    const data = Buffer.from(entry.data.buffer, entry.data.byteOffset, entry.data.length);
    const equals = data.indexOf('=');
    if (equals > 0) this.#rows!.put(registerKey(data.toString('utf8', 0, equals)), data.subarray(equals + 1));
    this.#options.beforeApply?.(data.toString());
    this.chain = crc32c(data, this.chain);
    this.count++;
    this.index = entry.index;
    this.chains.set(entry.index, this.chain);
    return { index: entry.index, chain: this.chain };
  }

  endRound(): void {
    const row = Buffer.alloc(12);
    row.writeUInt32LE(this.chain, 0);
    row.writeUInt32LE(this.count, 4);
    row.writeUInt32LE(this.index, 8);
    this.#rows!.put(CHAIN, row);
  }

  register(name: string): string | null {
    return this.#rows!.get(registerKey(name))?.toString() ?? null;
  }

  checkRow(key: Buffer, value: Buffer): string | null {
    return key[0] === REGISTER ? (this.#options.registerFault?.(value) ?? null) : null;
  }

  stateHash(): string {
    return `${this.count}/${this.chain}`;
  }
}
