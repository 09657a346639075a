package restclient

import (
	"net/http"
	"strings"

	"ottla.dev/ottla/internal/text/errcode"
)

// codeOfKafkaConnect returns the code that stands for an error response of Kafka Connect, which has none, or "".
func codeOfKafkaConnect(status int, message string) errcode.Code {
	lower := strings.ToLower(message)
	passes := strings.Contains(lower, "rebalanc") || strings.Contains(lower, "stale") ||
		strings.Contains(lower, "conflicting")
	switch {
	// The message for a missing connector names it instead. A proxy's page has no message.
	case status == http.StatusNotFound && (message == "" || strings.Contains(message, "HTTP 404")):
		return errcode.UnknownRoute
	case strings.Contains(message, "STOPPED state"):
		return errcode.NotStopped
	case status == http.StatusBadRequest && strings.Contains(message, "class"):
		return errcode.UnknownClass
	case status == http.StatusConflict && passes:
		return errcode.Rebalancing
	}
	return ""
}
