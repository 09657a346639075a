package config

import (
	"errors"
	"strings"
)

// ClientSSL returns the default configuration overridden by the ssl.* entries of options, such as
// the options of a JAAS login module. Other entries are ignored.
func ClientSSL(options map[string]string) (*Config, error) {
	c := &Config{values: make(map[string]value, len(brokerTable().rows))}
	var errs []error
	for _, p := range brokerTable().rows {
		c.values[p.Name] = p.initial
		if text, ok := options[p.Name]; ok && strings.HasPrefix(p.Name, "ssl.") {
			v, err := p.parse(text)
			c.values[p.Name] = v
			errs = append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return c, nil
}
