/** The metrics of the Redis listener, beyond the request metrics that it shares with HTTP. */
import { counter, gauge, type Metric, type Series } from './metric.js';

export function redisMetrics(statistics: {
  readonly connections: () => number;
  readonly commandCounts: ReadonlyMap<string, number>;
  readonly commits: Readonly<Record<string, number>>;
}): Metric[] {
  return [
    gauge('quorate_redis_connections', 'Open connections of the Redis protocol', statistics.connections),
    counter('quorate_redis_commands_total', 'Redis commands answered', () =>
      [...statistics.commandCounts].map(([command, count]): Series => [{ command }, count]),
    ),
    counter('quorate_redis_commits_total', 'Attempts to commit Redis commands that ran on a snapshot', () =>
      Object.entries(statistics.commits).map(([result, count]): Series => [{ result }, count]),
    ),
  ];
}
