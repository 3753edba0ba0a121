/** One replica as a chip with its role, state and lag. */
import type { ClusterView } from '../../client/index.ts';
import { countText, rateText } from '../lib/format.ts';
import { Icon } from '../ui/icon.tsx';
import { toneOf } from '../ui/indicators.tsx';

export type Shard = ClusterView['shards'][number];
type Member = Shard['members'][number];

/** A busy follower is always some entries behind, because replicas do not report at the same instant. */
const MAX_NORMAL_LAG = 1_000;

function appearanceOf({ state, role, lag }: Member) {
  if (state !== 'ok')
    return {
      tone: toneOf(state),
      text: state.replace('_', ' '),
      icon: state === 'snapshot' ? 'events' : 'error',
    } as const;
  if (role === 'leader') return { tone: 'leader', text: role, icon: 'leader' } as const;
  if (lag === null) return { tone: 'warning', text: role, icon: 'warning' } as const;
  const tone = lag > MAX_NORMAL_LAG || role !== 'follower' ? 'warning' : 'neutral';
  return { tone, text: `${role}, lag`, icon: null };
}

/** Shows `name`, if it is given, instead of the role and lag. */
export function Replica({ member, name }: { member: Member; name?: string }) {
  const { tone, text, icon } = appearanceOf(member);
  const description = `${name ?? member.node}: ${text}${icon ? '' : ` ${countText(member.lag)}`}`;
  return (
    <span class={`replica ${tone}`} role="img" aria-label={description} title={description}>
      {icon && <Icon name={icon} />}
      <span>{name ?? text}</span>
      {!name && !icon && rateText(member.lag)}
    </span>
  );
}
