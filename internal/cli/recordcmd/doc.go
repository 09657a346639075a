// Package recordcmd implements `ottla produce` and `ottla consume`. produce*.go parse standard input into records and
// send them; consume*.go read, filter and print records. Both convert keys and values with the formats in data.go.
package recordcmd
