// Package mirrored tests how the replicas of a cluster obey the states and orders of package mirror. There is no
// source cluster: the tests append to the leaders' logs in the place of a standby.
package mirrored
