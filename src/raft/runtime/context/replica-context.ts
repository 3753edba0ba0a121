/** The dependencies shared by the components of one replica. */
import type { GroupId, RaftCore, ReplicaId } from '../../core/index.ts';
import type { EventLevel, ReplicaEnvironment } from './environment.ts';
import type { ReplicaLifecycle } from './replica-lifecycle.ts';

export interface ReplicaContext {
  readonly environment: ReplicaEnvironment;
  readonly group: GroupId;
  readonly id: ReplicaId;
  readonly core: RaftCore;
  readonly lifecycle: ReplicaLifecycle;
  /** Requests a turn. */
  readonly schedule: () => void;
  /** Reports a change of role, leader or health. */
  readonly changed: () => void;
  readonly event: (level: EventLevel, text: string, fields?: Readonly<Record<string, unknown>>) => void;
}
