// Package alerts tests the alert rules of the manual with Prometheus's promtool.
//
// It checks that all rules load, and evaluates those of consumer lag and standbys on the series in testdata/cases.yml.
// These cover what a reader of the rules easily misses: a lag that is NaN, series that move to another node, and a
// second cluster in the same Prometheus.
package alerts
