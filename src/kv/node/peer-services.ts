/** Wires the services that keep this node in its cluster: following the shard map, and finding and admitting peers. */

import { CONTROLLER_GROUP } from '../../shardctrl/index.ts';
import type { Authenticator } from '../auth/authenticator.ts';
import type { OpenAccess } from '../auth/open-access.ts';
import { MapWatcher } from '../cluster/map/map-watcher.ts';
import { CommonSettings } from '../cluster/peers/common-settings.ts';
import { PeerManager } from '../cluster/peers/peer-manager.ts';
import type { ServiceState } from '../cluster/peers/service-state.ts';
import type { KeyServices } from './key-services.ts';
import { bootstrapVoters, type NodeContext } from './node-context.ts';
import type { NodeHooks, NodeSetup } from './node-options.ts';
import type { WatchServices } from './watch-services.ts';

interface Dependencies {
  readonly service: ServiceState;
  readonly auth: Authenticator;
  readonly openAccess: OpenAccess;
  readonly watches: WatchServices;
  readonly keys: KeyServices;
}

export class PeerServices {
  readonly mapWatcher: MapWatcher;
  readonly commonSettings: CommonSettings;
  readonly manager: PeerManager;

  constructor(context: NodeContext, setup: NodeSetup, hooks: NodeHooks, dependencies: Dependencies) {
    const { service, auth, openAccess, watches, keys } = dependencies;
    const configuredVoters = bootstrapVoters(setup);
    this.mapWatcher = new MapWatcher(context);
    const settings = () => ({ ...setup.commonSettings, ...setup.auth?.fingerprints?.() });
    this.commonSettings = new CommonSettings(context.self, context.liveness, settings);
    this.manager = new PeerManager({
      ...context,
      self: setup.self,
      clusterId: setup.clusterId,
      workers: setup.workers ?? 1,
      siblings: setup.bootstrap?.siblings ?? [],
      savedPeers: setup.knownPeers ?? new Map(),
      savedFences: setup.fences,
      bootstrapAddresses: setup.bootstrap?.nodes ?? new Map(),
      joinAddresses: setup.join ?? [],
      // The log takes precedence, because the configuration may have changed since the replica was created.
      initialVoters: () =>
        (context.host.get(CONTROLLER_GROUP)?.conf.voters ?? configuredVoters).map(({ node }) => node),
      mapWatcher: this.mapWatcher,
      requests: {
        active: () => keys.router.active,
        close: (detail) => {
          keys.router.close();
          watches.service.close({ code: 'unavailable', detail });
        },
      },
      servesClients: () => service.servesClients,
      auth: {
        report: () => {
          const { tokensLeftMs } = auth;
          return { auth: openAccess.mode, ...(tokensLeftMs !== undefined && { tokensLeftMs }) };
        },
        onHeartbeat: (heartbeat) => openAccess.onHeartbeat(heartbeat),
      },
      commonSettings: this.commonSettings,
      store: hooks,
      fatal: hooks.fatal,
    });
  }
}
