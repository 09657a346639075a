// Package alerts tests the alert rules of the manual with Prometheus's promtool.
package alerts
