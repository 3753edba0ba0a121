/** Converts a balance status to its API representation and a one-line description. */
import {
  type Assessment,
  type BalanceStatus,
  countSlots,
  isSustained,
  type Resource,
  shardName,
} from '../../../shardctrl/index.ts';
import type { BalanceLine, BalanceState, BalanceView } from '../../api/index.ts';

/** Keeps two significant digits below 10 %: with many shards, 1.4 % and 1 % must not look equal. */
const percent = (share: number): string =>
  `${share < 0.1 ? Number((share * 100).toPrecision(2)) : Math.round(share * 100)} %`;
const plural = (count: number, one: string): string => `${count} ${one}${count === 1 ? '' : 's'}`;
const names = (shards: readonly number[]): string => shards.map(shardName).join(', ');
const RESOURCES: Readonly<Record<Resource, string>> = { load: 'the load', bytes: 'the bytes' };

function stateOf(status: BalanceStatus): BalanceState {
  const { assessment } = status;
  if (assessment === null) return 'unknown';
  if (assessment.worst === null) return 'balanced';
  if (!isSustained(status)) return 'watching';
  return assessment.moves.length === 0 ? 'stuck' : 'unbalanced';
}

/** Describes the worst overload and its remedy in one sentence. */
export function describeBalance(status: BalanceStatus): string {
  const { settings, assessment, silent } = status;
  if (assessment === null) return `no load report from ${names(silent)}`;
  const { worst } = assessment;
  if (worst === null) return describeNoOverload(assessment, settings.limit_percent);
  const overload =
    `${shardName(worst.shard)} carries ${percent(worst.share)} of ${RESOURCES[worst.resource]} (fair: ` +
    `${percent(worst.fairShare)})`;
  return `${overload}${describeDuration(status)}: ${describeRemedy(assessment)}`;
}

/** A shard can exceed the limit without being overloaded, because small totals are ignored. */
function describeNoOverload({ shards }: Assessment, limitPercent: number): string {
  const limit = 1 + limitPercent / 100;
  return shards.some(({ loadShare, bytesShare, fairShare }) => Math.max(loadShare, bytesShare) > limit * fairShare)
    ? 'no shard is overloaded: the shares are uneven, but the totals are too small to matter'
    : `no shard is more than ${limitPercent} % above its fair share`;
}

function describeDuration(status: BalanceStatus): string {
  const { settings, overloadedMs } = status;
  if (isSustained(status)) return '';
  if (overloadedMs === null) return ' while slots are migrating';
  return ` for ${Math.round(overloadedMs / 1_000)} s (unbalanced after ${settings.hold_s} s)`;
}

function describeRemedy({ moves, hot, rest }: Assessment): string {
  const moved = moves.reduce((sum, move) => sum + countSlots(move.slots), 0);
  const parts: string[] = [];
  if (moved > 0) {
    const left = rest === null ? '' : ` and leave ${shardName(rest.shard)} with ${percent(rest.share)}`;
    parts.push(`'quorate balance' would move ${plural(moved, 'slot')}${left}`);
  }
  const hottest = hot[0];
  if (hottest !== undefined) {
    const { slot, share, resource } = hottest;
    parts.push(
      `slot ${slot} alone is ${percent(share)} of ${RESOURCES[resource]}, so moving it cannot help: spread ` +
        'its keys over other hash tags',
    );
  } else if (moved === 0) parts.push('no other shard has capacity for any of its slots');
  return parts.join('; ');
}

export function balanceLine(status: BalanceStatus): BalanceLine {
  return { auto: status.settings.auto, state: stateOf(status), detail: describeBalance(status) };
}

export function balanceView(status: BalanceStatus, plan: BalanceView['plan']): BalanceView {
  const { settings, assessment, silent, overloadedMs } = status;
  return {
    ...balanceLine(status),
    limit_percent: settings.limit_percent,
    hold_s: settings.hold_s,
    overloaded_s: overloadedMs === null ? null : Math.round(overloadedMs / 1_000),
    shards: (assessment?.shards ?? []).map(({ id, load, loadShare, bytes, bytesShare, fairShare }) => ({
      id: shardName(id),
      requests_per_s: roundedRate(load),
      load_share: roundedShare(loadShare),
      bytes,
      bytes_share: roundedShare(bytesShare),
      fair_share: roundedShare(fairShare),
    })),
    silent_shards: silent.map(shardName),
    plan,
  };
}

/** Rates are estimates, so two decimals are enough. */
export const roundedRate = (rate: number): number => Math.round(rate * 100) / 100;
export const roundedShare = (share: number): number => Math.round(share * 10_000) / 10_000;
