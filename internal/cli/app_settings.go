package cli

import (
	"encoding/pem"
	"os"
)

// trustedPEM returns the certificates of a client's PEM truststore, and never a key that the same file has. ok is false
// if there is a truststore in another form.
func trustedPEM(props map[string]string) (certificates string, ok bool) {
	store := []byte(props["ssl.truststore.certificates"])
	path := props["ssl.truststore.location"]
	if path != "" {
		store, _ = os.ReadFile(path) // without its content, the result is not ok
	}
	for block, rest := pem.Decode(store); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			certificates += string(pem.EncodeToMemory(block))
		}
	}
	return certificates, certificates != "" || path == "" && len(store) == 0
}
