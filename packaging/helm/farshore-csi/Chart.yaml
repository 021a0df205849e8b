apiVersion: v2
name: farshore-csi
description: Gives pods directories of a Farshore volume
version: 0.4.0
