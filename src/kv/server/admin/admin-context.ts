/** The parts of a node that admin handlers use, and helpers that several handlers share. */

import type { NodeId } from '../../../raft/index.ts';
import {
  type AutomationStatus,
  type ControllerCommand,
  type ControllerResult,
  controllerCommandSchema,
  requiredLevel,
  type ShardPort,
  shardName,
} from '../../../shardctrl/index.ts';
import type { AdminService, KvService } from '../../api/index.ts';
import { type Failure, fail, layoutChanged, ok, type Result, upgradeRequired } from '../../api/result.ts';
import type { Authenticator } from '../../auth/authenticator.ts';
import type { OpenAccess } from '../../auth/open-access.ts';
import type { DiskSpaceGuard } from '../../cluster/capacity/disk-space-guard.ts';
import type { NodeComponents } from '../../cluster/components.ts';
import type { ControllerOutcome } from '../../cluster/map/controller-client.ts';
import type { MapResponse } from '../../cluster/map/controller-methods.ts';
import type { StopGuard } from '../../cluster/membership/stop-guard.ts';
import type { CommonSettings } from '../../cluster/peers/common-settings.ts';
import type { JoinRegistrar } from '../../cluster/peers/join-registrar.ts';
import type { LossReports } from '../../cluster/peers/loss-reports.ts';
import type { OutdatedPeers } from '../../cluster/peers/outdated-peers.ts';
import type { Readmission } from '../../cluster/peers/readmission.ts';
import type { RemovedIds } from '../../cluster/peers/removed-ids.ts';
import type { ServiceState } from '../../cluster/peers/service-state.ts';
import type { FolderSizes } from '../../data/space/folder-sizes.ts';
import type { QuotaUsage } from '../../data/space/quota-usage.ts';
import type { CutCoordinator } from '../../maintenance/backup/cut-coordinator.ts';
import type { DiskUse } from '../../maintenance/compaction/disk-use.ts';
import type { VerifyService } from '../../maintenance/verify/verify-service.ts';
import type { BalanceService } from '../../reshard/load/balance-service.ts';
import type { LoadMeter } from '../../reshard/load/load-meter.ts';
import type { LoadService } from '../../reshard/load/load-service.ts';
import type { Monitor } from '../../telemetry/monitor/monitor.ts';

export interface AdminContext extends NodeComponents {
  readonly secretBytes: (length: number) => Buffer;
  readonly valueBytes: number;
  /** The `workers` setting of this node. */
  readonly workers: number;
  readonly kv: Pick<KvService, 'list' | 'leases'>;
  readonly quotaUsage: QuotaUsage;
  readonly folderSizes: FolderSizes;
  readonly auth: Pick<Authenticator, 'tokensLeftMs' | 'rejectsStoredTokens'>;
  readonly openAccess: Pick<OpenAccess, 'mode' | 'refusal' | 'isUninformed'>;
  readonly commonSettings: CommonSettings;
  readonly losses: LossReports;
  readonly diskSpace: DiskSpaceGuard;
  readonly diskUse: DiskUse;
  readonly automation: () => AutomationStatus;
  readonly shards: ShardPort;
  readonly stopGuard: StopGuard;
  readonly registrar: JoinRegistrar;
  readonly readmission: Readmission;
  readonly outdatedPeers: OutdatedPeers;
  readonly removedIds: RemovedIds;
  readonly service: ServiceState;
  readonly meter: LoadMeter;
  readonly monitor: Monitor;
  readonly loads: LoadService;
  readonly backups: CutCoordinator;
  readonly balance: BalanceService;
  readonly verifier: VerifyService;
  readonly recover: AdminService['recover'];
}

/** Returns the nodes that have stopped responding. A node that has only just joined is not among them. */
export const downNodes = ({ maps, liveness }: AdminContext): NodeId[] =>
  maps.map?.nodes.map(({ id }) => id).filter((id) => liveness.isMissing(id)) ?? [];

export function noMap({ liveness, controllerNodes, readmission, outdatedPeers }: AdminContext): Failure {
  const reason = readmission.reason ?? outdatedPeers.reason;
  if (reason !== null) return fail('unavailable', reason);
  const unreachable = liveness.describeUnhealthy(controllerNodes());
  const detail = 'this node has no shard map yet: the cluster is bootstrapping or the controller is unreachable';
  return fail('unavailable', unreachable === '' ? detail : `${detail} (${unreachable})`);
}

export function controllerTimeout(context: AdminContext, code: 'no_leader' | 'unavailable'): Failure {
  const members = context.controllerNodes().join(', ');
  return fail(code, `the controller (${members}) did not respond in time: a majority of its members may be down`);
}

/** @param statusPath the path that shows whether the command took effect */
export const unconfirmed = (statusPath: string): Failure =>
  fail('outcome_unknown', `the controller did not confirm the command: check GET ${statusPath} before retrying`);

type Applied<Kind> = Extract<ControllerOutcome, { kind: 'result' }> & { readonly result: { readonly kind: Kind } };

/**
 * Proposes a command to the controller. Fails with `rejectedCommand` unless its result is of an `accepted` kind.
 * @param statusPath the path that shows whether the command took effect, for the `outcome_unknown` error
 */
export async function propose<Kind extends ControllerResult['kind']>(
  context: AdminContext,
  command: ControllerCommand,
  timeoutMs: number,
  statusPath: string,
  ...accepted: [Kind, ...Kind[]]
): Promise<Result<Applied<Kind>>> {
  // The leader checks the level too, but one that runs an older build would drop the fields that it does not know.
  const checked = controllerCommandSchema.safeParse(command);
  const error = checked.success ? context.maps.requireLevel(requiredLevel(checked.data), 'this operation') : null;
  if (error !== null) return { ok: false, error };
  const outcome = await context.controller.propose(command, timeoutMs);
  if (outcome.kind === 'unavailable') return controllerTimeout(context, 'no_leader');
  if (outcome.kind === 'unknown') return unconfirmed(statusPath);
  const isAccepted = accepted.some((kind) => kind === outcome.result.kind);
  return isAccepted ? ok(outcome as Applied<Kind>) : rejectedCommand(context, outcome.result);
}

export const noPlan = (id: string): Failure => fail('not_found', `there is no plan ${id}`);

/** Converts the controller's rejection of a command to an API error. */
export function rejectedCommand(context: AdminContext, result: ControllerResult): Failure {
  switch (result.kind) {
    case 'conflict':
    case 'change_conflict':
    case 'upgrade_blocked':
    case 'nothing':
      return fail('conflict', result.detail);
    case 'layout_changed':
      return layoutChanged(result.detail);
    case 'plan_impossible':
      return fail('plan_impossible', result.missing);
    case 'unknown_plan':
      return noPlan(result.plan);
    case 'unknown_node':
      return fail('not_found', `there is no node ${result.node} in the cluster`);
    case 'unknown_group':
      return fail('not_found', `there is no shard ${shardName(result.group)}`);
    case 'malformed':
      return fail('invalid_argument', result.detail);
    case 'upgrade_required':
      return upgradeRequired('this operation');
    case 'not_initialised':
      return noMap(context);
    default:
      return fail('internal', `unexpected controller result: ${result.kind}`);
  }
}

/** Reads the newest shard map from the controller. */
export async function latestMap(
  context: AdminContext,
  timeoutMs: number,
  code: 'unavailable' | 'no_leader' = 'unavailable',
): Promise<Result<MapResponse>> {
  const response = await context.controller.map(null, timeoutMs);
  if (response === 'missing') return noMap(context);
  return response === null ? controllerTimeout(context, code) : ok(response);
}
