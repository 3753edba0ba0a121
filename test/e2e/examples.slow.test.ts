/** Runs every example. Each must print what it promises and exit by itself. */
import { execFile } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

const EXAMPLES = join(import.meta.dirname, '../../examples');
const OUTPUT: Record<string, string[]> = {
  'bank-transfer.js': ['total: 400', 'total: 400', 'total: 400', 'ada has 115', 'insufficient funds'],
  'express-login.js': ['/login/ada: logged in', '/me: ada', '/logout: logged out', '/me: nobody'],
  'leader-election.js': [
    'ada leads',
    'write by ada: accepted',
    'ada stops working',
    'bob leads',
    'the fencing token rose: true',
    'write by ada: rejected',
    'write by bob: accepted',
    'bob stops working',
  ],
  'leaderboard.js': [...Array(3).fill('listed: ada, bob, cy, dee'), '1. ada 120', '2. dee 100', '3. bob 90'],
  'live-config.js': [
    '{"burst":150,"rate":100}',
    '{"burst":300,"rate":200}',
    '{"burst":300,"maintenance":true,"rate":200}',
    '{"burst":300,"rate":200}',
  ],
  'rate-limiter.js': ['ada: 3 of 5 allowed', 'bob: allowed', 'ada, after waiting: allowed'],
  'three-logins.js': [
    'ada: 3 of 8 concurrent logins accepted',
    'bob: accepted',
    'ada, after a logout: accepted',
    'ada, once more: rejected',
  ],
  'service-discovery.js': [
    'instances: 10.0.0.1:8080',
    'instances: 10.0.0.1:8080, 10.0.0.2:8080',
    'api-1 is no longer registered',
    'instances: 10.0.0.2:8080',
    'api-2 is no longer registered',
    'instances: none',
  ],
};

test.for(readdirSync(EXAMPLES).filter((name) => name.endsWith('.js')))('%s', async (name, { signal }) => {
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [join(EXAMPLES, name)], { signal });
  expect({ lines: stdout.trimEnd().split('\n'), stderr }).toEqual({ lines: OUTPUT[name], stderr: '' });
});
