with source as (select * from {{ source('shop', 'orders') }}),

renamed as (
    select id as order_id, customer_id, total, placed_at::date as placed_on
    from source
    where status = 'paid'
)

select * from renamed -- a last comment
