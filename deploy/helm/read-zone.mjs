// Copies the zone of the pod's Kubernetes node into ZONE_FILE. If that fails, the file keeps the last known zone:
// a pod must be able to start while the API server is down or its own disk is full.
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port, HOST_NAME, TOKEN_FILE, ZONE_FILE } = process.env;

for (const delayMs of [0, 500, 1_000]) {
  await sleep(delayMs);
  try {
    const response = await fetch(
      `https://${host.includes(':') ? `[${host}]` : host}:${port}/api/v1/nodes/${HOST_NAME}`,
      {
        headers: { Authorization: `Bearer ${readFileSync(TOKEN_FILE, 'utf8')}` },
        signal: AbortSignal.timeout(3_000),
      },
    );
    if (!response.ok) throw new Error(`the API server returned ${response.status}`);
    const zone = (await response.json()).metadata.labels?.['topology.kubernetes.io/zone'] ?? '';
    if (!existsSync(ZONE_FILE) || readFileSync(ZONE_FILE, 'utf8') !== zone) {
      writeFileSync(`${ZONE_FILE}.new`, zone, { flush: true });
      renameSync(`${ZONE_FILE}.new`, ZONE_FILE);
    }
    break;
  } catch (error) {
    console.error(`cannot read the zone of ${HOST_NAME}: ${error.cause ?? error}`);
  }
}
// A connection attempt that has timed out would delay the exit.
process.exit(0);
