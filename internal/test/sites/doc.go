// Package sites tests a source and its standby together with what runs on top of them: the services, the console and
// the commands that diagnose a cluster. Package standby tests the copy and the promotions themselves.
package sites
