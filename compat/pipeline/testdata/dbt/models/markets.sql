{{ config(materialized='materialized_view') }}

-- This model reads no view, so dbt only refreshes it, after it has truncated the seed.
select c.name, count(u.id) as customers
from {{ ref('countries') }} c left join {{ source('shop', 'customers') }} u on u.country = c.code
group by 1
