package ui

import (
	"net/url"
	"time"
)

// Period is how far back the charts of a page reach.
type Period struct {
	Length time.Duration
	label  string
	value  string // of periodParameter
}

const periodParameter = "period"

func defaultPeriod() Period { return Period{Length: time.Hour, label: "1 hour"} }

func periods() []Period {
	return []Period{
		{Length: 5 * time.Minute, label: "5 minutes", value: "5m"},
		defaultPeriod(),
		{Length: 24 * time.Hour, label: "24 hours", value: "24h"},
	}
}

// PeriodOf returns the period that the address of a page selects.
func PeriodOf(u *url.URL) Period {
	for _, p := range periods() {
		if p.value == u.Query().Get(periodParameter) {
			return p
		}
	}
	return defaultPeriod()
}

// PeriodLinks returns the links that select the period of a page.
func PeriodLinks(u *url.URL) Node {
	selected := PeriodOf(u)
	return E("nav.periods", A("aria-label", "Period of the charts"), Map(periods(), func(p Period) Node {
		return Link(With(u, periodParameter, p.value), If(p == selected, A("aria-current", "true")), p.label)
	}))
}
