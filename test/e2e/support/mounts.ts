/** Detects whether tests can mount a tmpfs in a private mount namespace, which requires root. */
import { spawnSync } from 'node:child_process';

export const MAY_MOUNT = spawnSync('unshare', ['-m', 'mount', '-t', 'tmpfs', 'probe', '/mnt']).status === 0;

if (!MAY_MOUNT) console.warn('skipping full-disk tests: no permission to mount a tmpfs');
