/**
 * What somebody asks of the controller stands in its log at most once, and not at all where the answer was that it has certainly not been
 * carried out: asked for again after that it is done once. Listens to all who ask while a simulation runs.
 */
import { ControllerClient } from '../../../../src/kv/cluster/controller-client.js';
import { type Entry, EntryKind } from '../../../../src/raft/index.js';
import {
  type ControllerCommand,
  ControllerStateMachine,
  decodeControllerCommand,
  encodeControllerCommand,
} from '../../../../src/shardctrl/index.js';
import { standIn, withStandIns } from '../../common/spy.js';

/** The controller's own drivers propose none of these, but for a member's new address. */
const ASKED: ReadonlySet<string> = new Set([
  'register_node',
  'reshard',
  'move',
  'plan_control',
  'change_settings',
  'balance_settings',
]);

export class AskedOnce {
  readonly #failed: (what: string) => void;
  /** By what was asked for: how often it may stand in the log at most, less how often it does. */
  readonly #left = new Map<string, number>();
  /** By registration: whether the map had its node when it first stood in the log. */
  readonly #ofKnownNode = new Map<string, boolean>();
  #index = 0;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      standIn(
        ControllerClient.prototype,
        'propose',
        (propose) =>
          async function (this: ControllerClient, command: ControllerCommand, timeoutMs) {
            const what = textOf(encodeControllerCommand(command, 0));
            self.#count(what, 1);
            const answer = await propose.call(this, command, timeoutMs);
            if (answer.kind === 'unavailable') self.#count(what, -1);
            return answer;
          },
      ),
      standIn(
        ControllerStateMachine.prototype,
        'apply',
        (apply) =>
          function (this: ControllerStateMachine, entry: Entry) {
            if (entry.kind === EntryKind.Command && entry.index > self.#index) {
              self.#index = entry.index;
              const what = textOf(entry.data);
              if (what !== null && !self.#isNewAddress(what, this)) self.#count(what, -1);
            }
            return apply.call(this, entry);
          },
      ),
    ]);
  }

  /**
   * Its leader has seen that a member's address or labels are not those of the map any more. A node whose own map is too old to have that member
   * may have asked for the same.
   */
  #isNewAddress(what: string, machine: ControllerStateMachine): boolean {
    const command = JSON.parse(what) as ControllerCommand;
    if (command.kind !== 'register_node') return false;
    const known = this.#ofKnownNode.get(what) ?? machine.map()?.nodes.some(({ id }) => id === command.node.id) === true;
    this.#ofKnownNode.set(what, known);
    return known || !this.#left.has(what);
  }

  #count(what: string | null, by: number): void {
    if (what === null) return;
    const left = (this.#left.get(what) ?? 0) + by;
    this.#left.set(what, left);
    if (left < 0) this.#failed(`the controller's log has it more often than it was asked for: ${what}`);
  }
}

/** Null: not of a kind that is only asked for. */
function textOf(data: Uint8Array): string | null {
  const decoded = decodeControllerCommand(data);
  return decoded.ok && ASKED.has(decoded.command.kind) ? JSON.stringify(decoded.command) : null;
}
