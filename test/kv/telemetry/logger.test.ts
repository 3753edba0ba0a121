/** Tests that exceptions keep their content in the log. */
import { pino } from 'pino';
import { expect, it } from 'vitest';
import { ERROR_FIELDS } from '../../../src/kv/telemetry/logger.ts';

it.each(['err', 'error', 'cause'])('logs the message and stack of an exception in the field %s', (field) => {
  const lines: string[] = [];
  pino(ERROR_FIELDS, { write: (line) => void lines.push(line) }).error(
    { [field]: new TypeError('boom'), n: 1 },
    'failed',
  );
  const logged = { type: 'TypeError', message: 'boom', stack: expect.stringContaining('logger.test') };
  expect(JSON.parse(lines[0]!)).toMatchObject({ [field]: logged, n: 1 });
});
