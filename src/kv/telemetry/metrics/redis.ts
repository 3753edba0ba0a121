/** The metrics of the Redis listener, beyond the request metrics that it shares with HTTP. */
import { counter, gauge, type Metric, type Series } from './metric.ts';

export function redisMetrics(statistics: {
  readonly connections: () => number;
  readonly commandCounts: ReadonlyMap<string, number>;
  readonly commits: Readonly<Record<string, number>>;
  readonly collections: Readonly<Record<'hit' | 'miss' | 'nearlyFull', number>>;
  readonly scriptStops: Readonly<Record<string, number>>;
  readonly broadcasts: Readonly<Record<'published' | 'dropped', number>>;
  readonly pubsub: Readonly<Record<'subscriptions' | 'messages' | 'notifications' | 'slowSubscribers', number>>;
}): Metric[] {
  const { broadcasts, collections, pubsub } = statistics;
  return [
    gauge('quorate_redis_connections', 'Open connections of the Redis protocol', statistics.connections),
    counter('quorate_redis_commands_total', 'Redis commands answered', () =>
      [...statistics.commandCounts].map(([command, count]): Series => [{ command }, count]),
    ),
    counter('quorate_redis_commits_total', 'Attempts to commit Redis commands that ran on a snapshot', () =>
      Object.entries(statistics.commits).map(([result, count]): Series => [{ result }, count]),
    ),
    counter('quorate_redis_scripts_stopped_total', 'Scripts that were stopped or rejected for a limit', () =>
      Object.entries(statistics.scriptStops).map(([reason, count]): Series => [{ reason }, count]),
    ),
    counter('quorate_redis_collection_reads_total', 'Reads of large collections, by whether they were cached', () =>
      (['hit', 'miss'] as const).map((result): Series => [{ result }, collections[result]]),
    ),
    counter(
      'quorate_redis_collection_near_limit_total',
      'Writes of collections with at least 80% of limits.value_bytes',
      () => collections.nearlyFull,
    ),
    gauge('quorate_redis_subscriptions', 'Subscriptions to channels and patterns', () => pubsub.subscriptions),
    counter('quorate_redis_published_total', 'Messages published through this node', () => broadcasts.published),
    counter('quorate_redis_dropped_total', 'Messages that a node may not have got', () => broadcasts.dropped),
    counter('quorate_redis_delivered_total', 'Messages sent to subscribers', (): Series[] => [
      [{ kind: 'message' }, pubsub.messages],
      [{ kind: 'notification' }, pubsub.notifications],
    ]),
    counter(
      'quorate_redis_slow_subscribers_total',
      'Subscribers closed for unread messages',
      () => pubsub.slowSubscribers,
    ),
  ];
}
