/** Corrupts a log at every byte. Real files are sampled, because their syncs are slow. */
import { describeSweeps, inMemory, onRealFiles } from './corruption-suite.ts';

describeSweeps('in memory', inMemory, 1);
describeSweeps('on real files', onRealFiles, 61);
