/** `quorate chaos check` must judge the reports of earlier releases. */
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { checkReport } from '../../../src/kv/chaos/index.ts';
import { EXIT } from '../../../src/kv/chaos/report/verdict.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const REPORT = join(import.meta.dirname, '../../fixtures/chaos-report-0.6.0');

async function check(directory: string): Promise<object | undefined> {
  let printed: object | undefined;
  await checkReport(directory, {
    async report(fields) {
      printed = fields;
    },
  });
  return printed;
}

it('passes a report of 0.6.0', async () => {
  expect(await check(REPORT)).toMatchObject({
    exit_code: EXIT.ok,
    safety_checks: ['register', 'locks', 'mutex', 'replicas'].map((name) => ({ name, result: 'passed' })),
  });
});

it('finds a violation in the `mutex` history of 0.6.0', async () => {
  const directory = temporaryDirectory();
  cpSync(REPORT, directory, { recursive: true });
  const file = join(directory, 'history-mutex.jsonl');
  // The first holder asks for its lock again, and is now refused.
  writeFileSync(
    file,
    readFileSync(file, 'utf8').replace('"176","input":{"kind":"confirm"', 'null,"input":{"kind":"confirm"'),
  );
  expect(await check(directory)).toMatchObject({
    exit_code: EXIT.violation,
    violations: [{ workload: 'mutex', message: expect.stringMatching(/^mutex6 lost the lock/) }],
  });
});
