{{ config(materialized='materialized_view') }}

select status, count(*) as orders from {{ source('shop', 'orders') }} group by 1
