apiVersion: v2
name: tercet
description: The nodes of one cloud of a Tercet cluster
type: application
version: 0.6.0
appVersion: 0.6.0
# The ordinals of a StatefulSet start at the first node's number.
kubeVersion: ">=1.27.0-0"
