name: shop
profile: shop
flags:
  send_anonymous_usage_stats: false
seeds:
  shop:
    countries:
      +column_types: {tax: "numeric(4,2)"}
