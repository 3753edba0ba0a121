/**
 * Finds the settings that should be equal on all nodes and are not. Each heartbeat has a checksum of its sender's
 * settings, and the settings themselves only if the receiver's checksum differs.
 */
import { crc32 } from 'node:zlib';
import type { NodeId } from '../../../raft/index.ts';
import type { Heartbeat, NodeLiveness } from './node-liveness.ts';

/** Values as text, by the setting's name in the configuration file. */
export type SettingValues = Readonly<Record<string, string>>;

export interface SettingDifference {
  readonly setting: string;
  /** At least two values, each with the nodes that have it. */
  readonly nodesByValue: ReadonlyMap<string, readonly NodeId[]>;
}

const checksumOf = (values: SettingValues): number => crc32(JSON.stringify(values));

export class CommonSettings {
  readonly #self: NodeId;
  readonly #liveness: Pick<NodeLiveness, 'lastHeartbeat'>;
  readonly #local: () => SettingValues;

  constructor(self: NodeId, liveness: Pick<NodeLiveness, 'lastHeartbeat'>, local: () => SettingValues) {
    this.#self = self;
    this.#liveness = liveness;
    this.#local = local;
  }

  /** This node's part of a heartbeat. */
  reportFor(receiver: NodeId): Pick<Heartbeat, 'settingsChecksum' | 'settings'> {
    const settings = this.#local();
    const settingsChecksum = checksumOf(settings);
    const theirs = this.#liveness.lastHeartbeat(receiver)?.settingsChecksum ?? settingsChecksum;
    return theirs === settingsChecksum ? { settingsChecksum } : { settingsChecksum, settings };
  }

  /** Compares each setting among those of `nodes` that report it. */
  differences(nodes: readonly NodeId[]): SettingDifference[] {
    const local = this.#local();
    const checksum = checksumOf(local);
    const bySetting = new Map<string, Map<string, NodeId[]>>();
    for (const node of nodes) {
      const heartbeat = this.#liveness.lastHeartbeat(node);
      const values = node === this.#self || heartbeat?.settingsChecksum === checksum ? local : heartbeat?.settings;
      for (const [setting, value] of Object.entries(values ?? {})) {
        bySetting.getOrInsert(setting, new Map()).getOrInsert(value, []).push(node);
      }
    }
    return [...bySetting].flatMap(([setting, nodesByValue]) =>
      nodesByValue.size > 1 ? { setting, nodesByValue } : [],
    );
  }
}
