/**
 * The client of `quorate/embedded`. An application that has `quorate-client` gets the class from there, because the
 * errors of the server's own copy would fail its `instanceof` checks.
 */
import { createRequire } from 'node:module';

const load = createRequire(import.meta.url);

function clientPackage(): string {
  try {
    return load.resolve('quorate-client');
  } catch {
    return 'quorate';
  }
}

export const { QuorateClient } = load(clientPackage());
