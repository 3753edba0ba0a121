/** The database class that engines use in this process. Each build of LevelDB has its own. */
import type * as published from 'classic-level';
import { levelBuild } from '../../../../src/kv/storage/engine/index.ts';

export const ClassicLevel = levelBuild().Level as unknown as typeof published.ClassicLevel;
export type ClassicLevel<K = string, V = string> = published.ClassicLevel<K, V>;
