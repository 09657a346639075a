{{ config(materialized='materialized_view') }}

select region, sum(orders) as orders, round(sum(gross), 2) as gross from {{ ref('spent') }} group by 1 order by 1
