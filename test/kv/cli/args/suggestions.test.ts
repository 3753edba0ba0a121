/** Suggestions for unknown commands and flags. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { type FakeNode, fakeNode, json, runInProcess } from '../fake-node.ts';

let node: FakeNode;
beforeAll(async () => {
  node = await fakeNode(() => json(200, {}));
});
afterAll(() => node.close());

async function errorOf(line: string): Promise<string> {
  const { exit, out, err } = await runInProcess(line.split(' '), { env: { QUORATE_ENDPOINTS: node.url } });
  expect({ exit, out, requests: node.requests }).toEqual({ exit: 2, out: '', requests: [] });
  return err.replace(/^quorate: /, '').replace(/( \(see 'quorate --help'\))?\n$/, '');
}

test.each([
  ['stauts', 'status'],
  ['stauts --help', 'status'],
  ['-o json stauts', 'status'],
  ['backup craete dir', 'backup create'],
  ['backups ls dir', 'backup list'],
  ['backup restore dir', 'restore'],
  ['upgrade finalise', 'upgrade finalize'],
  ['SET k v EX 60', 'put'],
  ['rm k', 'del'],
  ['keys *', 'list'],
  ['dbsize', 'list --count'],
  ['snapshot save dir', 'backup create'],
  ['member remove n1', 'nodes drain'],
  ['node list', 'nodes list'],
  ['lease timetolive 1', 'lease show'],
  ['whoami', 'tokens whoami'],
  ['get k --prefix', 'list PREFIX --long'],
  ['get k --prefx', 'list PREFIX --long'],
])('suggests a command for %s', async (line, command) => {
  expect(await errorOf(line)).toContain(`; did you mean 'quorate ${command}'?`);
});

test.each([
  ['--endpoint http://a:1 status', '--endpoints'],
  ['backup --endpoint http://a:1 create dir', '--endpoints'],
  ['status --endpoint=http://a:1', '--endpoints'],
  ['status -endpoints http://a:1', '--endpoints'],
  ['get --cacert ca.crt k', '--ca'],
  ['del --prefx a', '--prefix'],
  ['list --prefx a', '--prefix'],
  ['--json status', '--output json'],
  ['move --slot 1 --to s2', '--slots'],
  ['reshard --shards 3 --dry_run', '--dry-run'],
  ['reshard --shards 3 -watch', '--watch'],
  ['lock a --nowait -- ls --all', '--no-wait'],
  ['config print --log.level info', '--log-level'],
])('suggests a flag for %s', async (line, flag) => {
  expect(await errorOf(line)).toContain(`; did you mean ${flag}?`);
});

test.each([
  ['backup prune', 'unknown subcommand "prune" of backup; expected create, list, log, verify or take-over'],
  ['get --bogus k', 'unknown flag "--bogus" of get'],
  ['get k --reverse', `unknown flag "--reverse" of get; it belongs to 'quorate list'`],
  ['--strict status', 'put --strict after the command'],
  ['-h db1 get k', 'unknown command "db1"; -h prints help, and --endpoints names the nodes'],
  ['status --password=secret', 'unknown flag "--password" of status; did you mean --token-file?'],
  ['redis://ada:secret@host', 'unknown command "redis://…@host"'],
  // Valid flags in any spelling do not hide the real mistake.
  ['list a b -lo json --keysOnly --no-atomic --reverse true', 'Unknown argument: b'],
  ['lease grant 60', 'Unknown argument: 60; did you mean --ttl DURATION?'],
  ['touch k 60s', 'Unknown argument: 60s; did you mean --ttl DURATION?'],
  ['put k v EX 60', 'Unknown arguments: EX, 60; did you mean --ttl DURATION?'],
  ['put k hello world', 'too many arguments; put a value with spaces in quotes'],
  ['put k -hunter2', 'an argument is no flag of put; put keys and values that start with - after --'],
  ['put k -----BEGIN', 'an argument is no flag of put; put keys and values that start with - after --'],
  ['get k 60', 'Unknown argument: 60'],
  ['incr k -5 -- --x', 'Unknown argument: --x'],
])('explains %s', async (line, message) => {
  expect(await errorOf(line)).toBe(message);
});
