package condition

import (
	"strconv"
	"strings"
)

// A broker whose listener is at its connection limit cannot send its report to a client. The client then asks another
// broker for it, with one of the values of ottlatag.Conditions that this file defines.

const brokersPrefix = "brokers:"

// OfBrokers returns the value that asks for the reports of some brokers, such as "brokers:1,3".
func OfBrokers(ids []int32) string {
	words := make([]string, len(ids))
	for i, id := range ids {
		words[i] = strconv.Itoa(int(id))
	}
	return brokersPrefix + strings.Join(words, ",")
}

// BrokersIn is the inverse of OfBrokers. It returns nil for any other value.
func BrokersIn(value string) (ids []int32) {
	list, ok := strings.CutPrefix(value, brokersPrefix)
	if !ok {
		return nil
	}
	for word := range strings.SplitSeq(list, ",") {
		id, err := strconv.ParseInt(word, 10, 32)
		if err != nil {
			return nil
		}
		ids = append(ids, int32(id))
	}
	return ids
}
