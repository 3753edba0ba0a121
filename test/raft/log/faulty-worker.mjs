/**
 * Starts the log worker with the faults in `faults.json` in the log directory, since a worker URL loses its query.
 * `syncMs` is the minimum sync latency. Writes beyond `capacityBytes` fail with ENOSPC. While the file
 * `copy-on-write` exists, so do all others.
 */
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { workerData } from 'node:worker_threads';

const { syncMs, capacityBytes } = JSON.parse(fs.readFileSync(join(workerData.directory, 'faults.json'), 'utf8'));

const { fdatasyncSync, writeSync, writevSync } = fs;
const never = new Int32Array(new SharedArrayBuffer(4));

fs.fdatasyncSync = (fd) => {
  Atomics.wait(never, 0, 0, syncMs);
  fdatasyncSync(fd);
};

function usedBytes() {
  const segments = fs.readdirSync(workerData.directory).filter((name) => name.endsWith('.wal'));
  return segments.reduce((sum, name) => sum + fs.statSync(join(workerData.directory, name)).size, 0);
}

function checkCapacity(fd, length, position) {
  const growth = Math.max(0, position + length - fs.fstatSync(fd).size);
  const isCopied = fs.existsSync(join(workerData.directory, 'copy-on-write'));
  if (isCopied || (growth > 0 && usedBytes() + growth > capacityBytes)) {
    throw Object.assign(new Error('ENOSPC: no space left on device'), { code: 'ENOSPC' });
  }
}

fs.writeSync = (fd, bytes, offset, length, position) => {
  checkCapacity(fd, length, position);
  return writeSync(fd, bytes, offset, length, position);
};
fs.writevSync = (fd, buffers, position) => {
  checkCapacity(
    fd,
    buffers.reduce((sum, buffer) => sum + buffer.length, 0),
    position,
  );
  return writevSync(fd, buffers, position);
};
syncBuiltinESMExports();

await import('../../../src/raft/log/log-worker.ts');
