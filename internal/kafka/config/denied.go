package config

import (
	"fmt"
	"math/big"
	"strings"
	"time"
)

// A Denial is an entry of ottla.ssl.denied.certificates. It has either a serial number, or a host and a time.
type Denial struct {
	Serial *big.Int
	// Host is an alternative name of the certificates, whose validity starts before the time Before.
	Host   string
	Before time.Time
}

// String returns the entry as the property has it.
func (d Denial) String() string {
	if d.Serial != nil {
		return d.Serial.Text(16)
	}
	return d.Host + "@" + d.Before.UTC().Format(time.RFC3339)
}

func parseDenials(entries []string) (all []Denial, _ error) {
	for _, entry := range entries {
		var d Denial
		var ok bool
		if host, when, hasTime := strings.Cut(entry, "@"); hasTime {
			before, err := time.Parse(time.RFC3339, when)
			d = Denial{Host: host, Before: before}
			ok = err == nil && host != ""
		} else {
			d.Serial, ok = new(big.Int).SetString(strings.ReplaceAll(entry, ":", ""), 16)
		}
		if !ok {
			return nil, fmt.Errorf("invalid entry %s: expected a hexadecimal serial number, or HOST@TIME as in "+
				"n4.example.com@2027-01-31T12:00:00Z", entry)
		}
		all = append(all, d)
	}
	return all, nil
}

// DeniedCertificates returns the entries of the file and of the dynamic configs together, so that a dynamic value
// cannot lift a denial in the file.
func (c *Config) DeniedCertificates() (all []Denial) {
	for _, layer := range c.layers() {
		denials, _ := parseDenials(splitList(layer[string(OttlaSSLDeniedCertificates)])) // layers have valid values
		all = append(all, denials...)
	}
	return all
}
