/** Names the state engines of a node's groups, and deletes those that no log refers to. */
import type { GroupId } from '../core/index.ts';
import type { RecoveredGroup, StateEngines } from '../ports.ts';

/** `g<group>-<serial>` and an optional suffix. The serial is unique on this node. */
const ENGINE_NAME = /^g(\d+)-(\d+)/;

const groupOf = (name: string): GroupId => Number(ENGINE_NAME.exec(name)?.[1] ?? Number.NaN);
const serialOf = (name: string): number => Number(ENGINE_NAME.exec(name)?.[2] ?? 0);

export class GroupEngines {
  readonly #engines: StateEngines;
  #serial = 0;

  constructor(engines: StateEngines) {
    this.#engines = engines;
  }

  /** Deletes the leftovers of interrupted snapshots, forks and removals. Call it before `newName`. */
  async recover(groups: ReadonlyMap<GroupId, RecoveredGroup>): Promise<void> {
    // The data directory may also hold directories of its user, which are listed like engines.
    const names = (await this.#engines.list()).filter((name) => ENGINE_NAME.test(name));
    const referenced = new Set([...groups.values()].map(({ snapshot }) => snapshot.engine));
    // After a crash, the log can name an engine that was not created yet.
    this.#serial = Math.max(0, ...[...names, ...referenced].map(serialOf));
    for (const name of names) {
      // The log of a corrupt group may name an outdated engine.
      if (!referenced.has(name) && groups.get(groupOf(name))?.corruption == null) await this.#engines.remove(name);
    }
  }

  newName(group: GroupId): string {
    return `g${group}-${++this.#serial}`;
  }

  async namesOf(group: GroupId): Promise<string[]> {
    return (await this.#engines.list()).filter((name) => groupOf(name) === group);
  }

  async removeAll(group: GroupId): Promise<void> {
    for (const name of await this.namesOf(group)) await this.#engines.remove(name);
  }
}
