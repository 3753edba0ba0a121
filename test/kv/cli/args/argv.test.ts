/** Tests that messages name what the user typed. */
import { expect, it } from 'vitest';
import { withFlagNames } from '../../../../src/kv/cli/args/argv.ts';

it.each([
  ['max_pause_ms: too big', '--max-rate 1 --max-pause=2h', '--max-pause (in ms): too big'],
  ['weights.s1: bad; exclude_shards[0]: bad', '--weight s1=0 --exclude-shard x', '--weight: bad; --exclude-shard: bad'],
  ['give_up_ms: too small', '--give-up-after 1ms', '--give-up-after (in ms): too small'],
  ['rebuild_after: bad', 'settings rebuild-after=1ms', 'rebuild-after: bad'],
  ['If-Match must be a revision', '--if-match x', '--if-match must be a revision'],
  ['key: bad', '--keys-only -- --key', 'key: bad'],
])('rewrites %s', (message, args, expected) => {
  expect(withFlagNames(message, args.split(' '))).toBe(expected);
});
