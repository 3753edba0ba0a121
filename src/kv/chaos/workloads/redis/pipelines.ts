/**
 * Draws the pipelines of the Redis workload. Replies have no versions, so the data is chosen to reveal the order of writes:
 *
 * - A *list* is a string that only grows, by APPEND of unique elements of one width. Its length gives its version.
 * - A *counter* only gets INCR, whose reply is its version.
 * - A *register* gets SET, DEL and FLUSHDB, in a database that only one client uses.
 */
import type { SeededRandom } from '../../../../seeded-random.ts';

/** Both have lists and counters with the same names, so a command in the wrong database changes checked data. */
export const SHARED_DATABASES = [0, 1] as const;
export const ELEMENT_BYTES = 6;
/** Lists and counters are replaced after this many unique values, which keeps a list to a few KiB in a long run. */
const VALUES_PER_GENERATION = 5_000;

type Verb = 'GET' | 'MGET' | 'APPEND' | 'INCR' | 'SET' | 'DEL' | 'FLUSHDB' | 'SELECT' | 'WATCH';

export interface Command {
  /** The database that the client has selected before this command. */
  readonly database: number;
  readonly args: readonly [Verb, ...string[]];
}

/** One command, or a block: the commands between MULTI and EXEC. */
export interface Step {
  readonly commands: readonly Command[];
  readonly isBlock: boolean;
}

export const isWrite = ({ args }: Command): boolean => ['APPEND', 'INCR', 'SET', 'DEL', 'FLUSHDB'].includes(args[0]);

export function requestsOf({ commands, isBlock }: Step): (readonly string[])[] {
  const requests = commands.map(({ args }) => args);
  return isBlock ? [['MULTI'], ...requests, ['EXEC']] : requests;
}

/** Returns the selected database after a step without WATCH. It must not depend on whether the step succeeds. */
export function databaseAfter({ commands }: Step): number {
  const { database, args } = commands.at(-1)!;
  return args[0] === 'SELECT' ? Number(args[1]) : database;
}

export const describeStep = (step: Step): string =>
  requestsOf(step)
    .map((args) => args.join(' '))
    .join('; ');

export const command = (database: number, ...args: Command['args']): Command => ({ database, args });
export const single = (only: Command): Step => ({ commands: [only], isBlock: false });
export const select = (from: number, to: number): Command => command(from, 'SELECT', String(to));
const otherShared = (database: number): number => 1 - database;

export class Pipelines {
  readonly registers: readonly string[];
  readonly #prefix: string;
  #values = 0;

  constructor(prefix: string) {
    this.#prefix = prefix;
    this.registers = this.#keys('register', 3);
  }

  /** Commands and blocks on lists and counters. A pipeline of one command takes the executor's direct path. */
  mixed(random: SeededRandom, start: number): Step[] {
    let database = start;
    return Array.from({ length: random.int(1, 6) }, () => {
      const only = random.chance(0.2) ? select(database, otherShared(database)) : this.#access(random, database);
      const step = random.chance(0.2) ? this.#block(random, database, random.chance(0.4)) : single(only);
      database = databaseAfter(step);
      return step;
    });
  }

  /** Only reads, which fail without an unknown outcome on a node that is cut off. */
  reads(random: SeededRandom, database: number): Step[] {
    return random.shuffle(this.#lists()).map((key) => single(command(database, 'GET', key)));
  }

  /** Starts in a shared database, which would be flushed if the failure of the first command affected the SELECT. */
  flush(random: SeededRandom, database: number, own: number): Step[] {
    const onRegister = (): Command => {
      const key = random.pick(this.registers);
      if (random.chance(0.5)) return command(own, 'SET', key, this.#uniqueValue());
      return command(own, random.pick(['GET', 'GET', 'DEL'] as const), key);
    };
    const some = (): Command[] => Array.from({ length: random.int(0, 3) }, onRegister);
    const commands = [this.#access(random, database), select(database, own), ...some(), command(own, 'FLUSHDB')];
    return [...commands, command(own, 'MGET', ...this.registers), ...some()].map(single);
  }

  /** WATCH and GET of a list, and a block that may commit only if the list is still as it was read. */
  watched(random: SeededRandom, database: number): Step[] {
    const key = random.pick(this.#lists());
    const before = [command(database, 'WATCH', key), command(database, 'GET', key)];
    return [...before.map(single), this.#block(random, database, false)];
  }

  /** Returns one block per generation, which reveals the versions of all its lists and counters at one instant. */
  finalBlocks(): Step[] {
    return Array.from({ length: this.#generation + 1 }, (_, generation) => ({
      isBlock: true,
      commands: SHARED_DATABASES.flatMap((database) => [
        command(database, 'MGET', ...this.#lists(generation)),
        ...this.#counters(generation).map((key) => command(database, 'INCR', key)),
        select(database, otherShared(database)),
      ]),
    }));
  }

  /** The checker takes a block's reads to precede its writes, and expects at most one write of each key. */
  #block(random: SeededRandom, database: number, changesDatabase: boolean): Step {
    const part = (selected: number): Command[] => {
      const written = random.shuffle(this.#lists()).slice(0, random.int(1, 2));
      return [
        ...(random.chance(0.5) ? [this.#read(random, selected)] : []),
        ...written.map((key) => command(selected, 'APPEND', key, this.#uniqueValue())),
        ...(random.chance(0.3) ? [command(selected, 'INCR', random.pick(this.#counters()))] : []),
      ];
    };
    const other = otherShared(database);
    const inOther = changesDatabase ? [select(database, other), ...part(other)] : [];
    return { commands: [...part(database), ...inOther], isBlock: true };
  }

  #access(random: SeededRandom, database: number): Command {
    if (random.chance(0.35)) return this.#read(random, database);
    if (random.chance(0.4)) return command(database, 'INCR', random.pick(this.#counters()));
    return command(database, 'APPEND', random.pick(this.#lists()), this.#uniqueValue());
  }

  #read(random: SeededRandom, database: number): Command {
    const keys = random.shuffle(this.#lists()).slice(0, random.pick([1, 1, 3]));
    return command(database, keys.length === 1 ? 'GET' : 'MGET', ...keys);
  }

  #uniqueValue(): string {
    return (++this.#values).toString(36).padStart(ELEMENT_BYTES, '.');
  }

  get #generation(): number {
    return Math.floor(this.#values / VALUES_PER_GENERATION);
  }

  #lists(generation = this.#generation): string[] {
    return this.#keys(`list${generation}-`, 4);
  }

  #counters(generation = this.#generation): string[] {
    return this.#keys(`counter${generation}-`, 3);
  }

  /** Names that differ only in their last digit have slots that are far apart. */
  #keys(kind: string, count: number): string[] {
    return Array.from({ length: count }, (_, i) => `${this.#prefix}${kind}${i}`);
  }
}
