{{ config(materialized='materialized_view') }}

select b.customer_id, c.region, count(o.order_id) as orders, max(o.placed_on) as latest,
    coalesce(sum(o.total * (1 + c.tax)), 0) as gross
from {{ ref('buyers') }} b
join {{ ref('countries') }} c on c.code = b.country
left join {{ ref('paid_orders') }} o using (customer_id)
group by 1, 2
