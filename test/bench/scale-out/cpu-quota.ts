/** Limits the CPU time of processes, each in a child of this process's cgroup (Linux only, cgroup v1 or v2). */
import { mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';

/** A process that has used its quota is stopped for the rest of the period, which is 100 ms by default. */
export const PERIOD_US = 10_000;

const read = (path: string): string => readFileSync(path, 'utf8');
/** Never creates the file, so that a missing controller is an error. */
const write = (dir: string, file: string, value: string | number): void =>
  writeFileSync(join(dir, file), String(value), { flag: 'r+' });

/** Finds this process's cgroup. If both versions are mounted, a controller that v1 has is unavailable in v2. */
function ownCgroup(): { readonly dir: string; readonly isV1: boolean } {
  const groups = read('/proc/self/cgroup');
  const v1Path = /^\d+:[^:]*\bcpu\b[^:]*:(.*)$/m.exec(groups)?.[1];
  const isV1 = v1Path !== undefined;
  const path = v1Path ?? /^0::(.*)$/m.exec(groups)?.[1];
  const type = isV1 ? / - cgroup .*\bcpu\b/ : / - cgroup2 /;
  const mount = read('/proc/self/mountinfo')
    .split('\n')
    .find((line) => type.test(line));
  if (path === undefined || mount === undefined) throw new Error('no CPU cgroup is mounted');
  // In a container, only a part of the hierarchy may be mounted.
  const [root, mountPoint] = mount.split(' ').slice(3);
  return { dir: join(mountPoint!, relative(root!, path)), isV1 };
}

export class CpuQuotas {
  readonly #parent = ownCgroup();
  /** The cgroup of each process. */
  readonly #dirs = new Map<number, string>();
  #hasEnabledController = false;

  /**
   * The cgroups are removed when this process exits.
   * @throws if this process cannot set quotas
   */
  constructor() {
    process.once('exit', () => this.#close());
    const { dir, isV1 } = this.#parent;
    if (!isV1 && !/\bcpu\b/.test(read(join(dir, 'cgroup.subtree_control')))) {
      write(dir, 'cgroup.subtree_control', '+cpu');
      this.#hasEnabledController = true;
    }
    // Tests the permission before any cluster is started.
    this.set([process.pid], null);
    this.#remove(process.pid);
  }

  /** Gives each process, with all its threads, this fraction of one core. Null lifts the limit. */
  set(pids: readonly number[], share: number | null): void {
    const quotaUs = share === null ? null : Math.round(share * PERIOD_US);
    for (const pid of pids) {
      const dir = this.#dirs.get(pid) ?? this.#add(pid);
      if (this.#parent.isV1) write(dir, 'cpu.cfs_quota_us', quotaUs ?? -1);
      else write(dir, 'cpu.max', `${quotaUs ?? 'max'} ${PERIOD_US}`);
    }
  }

  #add(pid: number): string {
    const dir = join(this.#parent.dir, `quorate-bench-${pid}`);
    mkdirSync(dir);
    this.#dirs.set(pid, dir);
    if (this.#parent.isV1) write(dir, 'cpu.cfs_period_us', PERIOD_US);
    // In v2, a cgroup that has processes of its own can share its CPU only with children of this type.
    else write(dir, 'cgroup.type', 'threaded');
    write(dir, 'cgroup.procs', pid);
    return dir;
  }

  #remove(pid: number): void {
    const dir = this.#dirs.get(pid)!;
    const isInUse = read(join(dir, this.#parent.isV1 ? 'tasks' : 'cgroup.threads')) !== '';
    if (isInUse) write(this.#parent.dir, 'cgroup.procs', pid);
    rmdirSync(dir);
    this.#dirs.delete(pid);
  }

  #close(): void {
    for (const pid of this.#dirs.keys()) this.#remove(pid);
    if (this.#hasEnabledController) write(this.#parent.dir, 'cgroup.subtree_control', '-cpu');
  }
}
