apiVersion: v2
name: meridian
description: A cluster of Meridian with TLS, for a namespace of its own
type: application
version: 0.1.0
