apiVersion: v2
name: quorate
description: A sharded, strongly consistent key-value store with online resharding
type: application
version: 0.8.0
appVersion: 0.8.0
# For the start ordinal of a StatefulSet.
kubeVersion: ">=1.27.0-0"
