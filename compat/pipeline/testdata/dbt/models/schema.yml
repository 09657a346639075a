version: 2
sources:
  - name: shop
    schema: public
    tables: [{name: orders}, {name: customers}]
models:
  - name: paid_orders
    columns:
      - name: order_id
        data_tests: [unique, not_null]
      - name: customer_id
        data_tests:
          - relationships: {arguments: {to: "ref('buyers')", field: customer_id}}
  - name: regions
    columns:
      - name: region
        data_tests:
          - unique
          - accepted_values: {arguments: {values: [Europe, Africa]}}
