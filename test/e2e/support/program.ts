import { join, resolve } from 'node:path';

/** Path of the built `quorate` program. Set `E2E_PROGRAM` to test another build. */
export const PROGRAM = resolve(process.env['E2E_PROGRAM'] ?? join(import.meta.dirname, '../../../dist/kv/cli/main.js'));
